---
# If one machine refuses the file, none gets it.
- name: Check the new configuration on all machines
  ansible.builtin.command:
    cmd: hushwire check --config /dev/stdin
    stdin: "{{ lookup('ansible.builtin.template', 'hushwire.toml.j2') }}"
  environment:
    # Where hushwire looks for private.key.
    CREDENTIALS_DIRECTORY: /etc/hushwire
  register: _hushwire_check
  changed_when: false
  failed_when: false
  check_mode: false
  any_errors_fatal: true
  when: _hushwire_is_there

- name: Stop at a refusal
  ansible.builtin.fail:
    msg: "{{ _hushwire_refusal }}"
  any_errors_fatal: true
  when: _hushwire_check.rc | default(0) != 0

- name: Write the configuration
  ansible.builtin.template:
    src: hushwire.toml.j2
    dest: /etc/hushwire/hushwire.toml
    mode: "0644"
  notify: Restart hushwire

# An earlier run may have been interrupted before the restart. hushwire keeps a copy of the file that it runs with.
# That copy has hushwire.netns at its end, as a comment, and may have a prefix before the lines of `strict`.
- name: Check whether hushwire runs with this key and this file
  ansible.builtin.shell: >-
    copy=/var/lib/hushwire/etc-hushwire-hushwire.toml &&
    test "$(sed '/^#: netns of this machine: /d; s/^#since-0.4# //' $copy)" = "$(cat /etc/hushwire/hushwire.toml)" &&
    case "$(hushwire status --json)" in *'{{ hushwire_public_key }}'*) ;; *) false ;; esac
  register: _hushwire_running
  changed_when: _hushwire_running.rc != 0
  failed_when: false
  check_mode: false
  notify: Restart hushwire

- name: Apply changes now, before Alertmanager is started
  ansible.builtin.meta: flush_handlers
