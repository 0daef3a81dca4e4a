---
- name: Test the rolling restart
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Stop HAProxy, which the playbook has left running
      ansible.builtin.systemd:
        name: haproxy
        state: stopped
      register: haproxy
      failed_when: haproxy is not changed

    - name: Test the cluster
      ansible.builtin.import_tasks: ../shared/tasks/verify.yml

    - name: Test the capture
      ansible.builtin.import_tasks: ../shared/tasks/no_plaintext.yml

- name: Test the signals, with sudo as process 1
  hosts: alertmanager
  gather_facts: false
  serial: 1
  tasks:
    - name: Add a receiver, and reload
      ansible.builtin.shell: |
        set -e
        test "$(cat /proc/"$(docker inspect --format '{% raw %}{{ .State.Pid }}{% endraw %}' alertmanager)"/comm)" = sudo
        echo '  - name: night-shift' >>/etc/alertmanager/alertmanager.yml
        docker kill --signal HUP alertmanager
      changed_when: true

    - name: Alertmanager has the receiver
      ansible.builtin.uri:
        url: "{{ api }}/receivers"
      register: receivers
      until: "'night-shift' in receivers.json | map(attribute='name')"
      retries: 30
      delay: 1

    # After SIGKILL, the other member would list this one for a while, and the rollback counts the pages.
    - name: Let Alertmanager exit without Docker's knowledge
      ansible.builtin.shell: pid=$(pidof alertmanager) && kill "$pid" && timeout 60 tail --pid "$pid" -f /dev/null
      changed_when: true

    - name: Docker restarts it, despite the reload
      ansible.builtin.command: hushwire wait --cluster --alert-resend {{ alert_resend_seconds }} --timeout 90
      changed_when: false

    - name: A stop saves the silences
      ansible.builtin.shell: |
        set -e
        silences=/var/lib/docker/volumes/alertmanager/_data/silences
        rm "$silences"
        docker stop alertmanager
        grep 'must stay' "$silences"
        docker start alertmanager
        hushwire wait --cluster --alert-resend {{ alert_resend_seconds }} --timeout 90
      changed_when: true
