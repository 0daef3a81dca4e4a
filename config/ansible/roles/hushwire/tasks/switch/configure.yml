---
# If one machine refuses the file, none gets it.
- name: Check the new configuration on all machines
  ansible.builtin.command:
    cmd: hushwire check --config /dev/stdin
    stdin: "{{ lookup('ansible.builtin.template', 'hushwire.toml.j2') }}"
  environment:
    # Where hushwire looks for private.key.
    CREDENTIALS_DIRECTORY: /etc/hushwire
  changed_when: false
  check_mode: false
  any_errors_fatal: true
  when: _hushwire_is_there

- name: Write the configuration
  ansible.builtin.template:
    src: hushwire.toml.j2
    dest: /etc/hushwire/hushwire.toml
    mode: "0644"
  notify: Restart hushwire

# An earlier run may have been interrupted before the restart. hushwire keeps a copy of the file that it runs with,
# and a verbatim one if it has adapted that copy for earlier versions. It appends hushwire.netns to both, as a comment.
- name: Check whether hushwire runs with this key and this file
  ansible.builtin.shell: >-
    copy=/var/lib/hushwire/etc-hushwire-hushwire.toml &&
    is_current() { test "$(grep -v '^#: netns of this machine: ' "$1")" = "$(cat /etc/hushwire/hushwire.toml)"; } &&
    { is_current $copy || is_current $copy.verbatim; } &&
    case "$(hushwire status --json)" in *'{{ hushwire_public_key }}'*) ;; *) false ;; esac
  register: _hushwire_running
  changed_when: _hushwire_running.rc != 0
  failed_when: false
  check_mode: false
  notify: Restart hushwire

- name: Apply changes now, before Alertmanager is started
  ansible.builtin.meta: flush_handlers
