---
- name: Be refused, and follow the advice
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: The playbook names each mistake
      ansible.builtin.command: >-
        ansible-playbook --inventory {{ playbook_dir }}/inventory --extra-vars {{ item.given | to_json | quote }}
        {{ playbook_dir }}/../../switch.yml
      delegate_to: localhost
      register: playbook
      changed_when: true
      failed_when: playbook.rc == 0 or item.said | reject('in', playbook.stdout ~ playbook.stderr) | list != []
      loop:
        - given: {hushwire_container: misspelled}
          said: [No such container]
        - given: {hushwire_strict: 65534, hushwire_entrypoint: []}
          said: [must include 1001, Try playbook.yml instead, set hushwire_entrypoint]
        - given: {hushwire_entrypoint: [/opt/hushwire/hushwire, exec, --, /bin/alertmanager]}
          said: [with --version, cannot run /bin/alertmanager]
        - given: {}
          said: ["did not stop cleanly on machine2.example.org:", The stopped members run again]
      when: inventory_hostname == 'machine1.example.org'

    - name: All members run, without strict
      ansible.builtin.shell: >-
        ! grep '^strict' /etc/hushwire/hushwire.toml &&
        docker inspect --format '{% raw %}{{ .State.Status }} {{ .HostConfig.RestartPolicy.Name }}{% endraw %}' pager
      register: container
      changed_when: false
      failed_when: container.stdout != 'running always'

    - name: Add exec
      ansible.builtin.shell: sed -i '$s/^/exec /' /etc/alertmanager/start.sh && docker restart pager # noqa: command-instead-of-module
      changed_when: true
      when: inventory_hostname == 'machine2.example.org'

    - name: Wait until the cluster has forgotten the killed members
      ansible.builtin.uri:
        url: "{{ api }}/status"
      register: status
      until: status.json.cluster.status | default('') == 'ready' and status.json.cluster.peers | length == 3
      retries: 90
      delay: 1
