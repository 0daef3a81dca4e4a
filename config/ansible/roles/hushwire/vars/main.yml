---
# "deb" or "rpm" if hushwire_package is a file.
_hushwire_file_type: "{{ hushwire_package | regex_search('(deb|rpm)$') | default('', true) }}"
_hushwire_file: "{{ hushwire_package if '://' in hushwire_package else '/var/cache/hushwire.' ~ _hushwire_file_type }}"
# A run in check mode copies no file.
_hushwire_has_file: "{{ not (ansible_check_mode and _hushwire_copy is changed) }}"
# False in check mode for a new machine, which has neither hushwire nor a key.
_hushwire_is_there: "{{ _hushwire_pubkey.rc == 0 }}"
# Ends a shell command that needs the tunnels. The default endpoint is ansible_host, which only ssh may know.
_hushwire_or_name_endpoint: >-
  || { echo "If a machine cannot be reached, open its UDP port, or set its hushwire_endpoint in the inventory
  to a HOST:PORT at which the other machines reach it." >&2; exit 1; }
# The error of `hushwire check`. Its hint for a taken port names a line of the shared file, which each run overwrites.
_hushwire_refusal: >-
  {{ _hushwire_check.stderr | default(_hushwire_check.msg, true)
  | regex_replace('(?s)change the port in this machine.*',
  "give this machine another port with hushwire_endpoint in the inventory") }}

# For the steps of playbook.yml and rollback.yml.
_hushwire_has_alertmanager: "{{ hushwire_alertmanager | default(true) | string | lower != 'false' }}"
_hushwire_has_container: "{{ _hushwire_has_alertmanager and hushwire_container != '' }}"
_hushwire_target: "{{ 'docker:' ~ hushwire_container if _hushwire_has_container else hushwire_unit }}"
# The two waits after a restart. Each needs the seconds of the pause at its end.
_hushwire_wait_next: hushwire wait --next --member={{ _hushwire_target | quote }} --alert-resend
_hushwire_wait_ready: hushwire wait --ready --member={{ _hushwire_target | quote }} --alert-resend
_hushwire_pause: "{{ alert_resend_seconds | default(130) | int }}"
# The latest output of `hushwire check --json` on each machine that the run reaches.
_hushwire_reports: "{{ groups[hushwire_group] | map('extract', hostvars) | selectattr('_hushwire_report', 'defined')
  | map(attribute='_hushwire_report') | list }}"
_hushwire_peers_outside: "{{ _hushwire_reports | map(attribute='member.peers_outside') | flatten }}"
_hushwire_order: "{{ _hushwire_plan.starting + _hushwire_plan.running }}"
# The members of this machine's overlay that step 2 takes.
_hushwire_cluster_hosts: "{{ groups.hushwire_members | select('in', groups[hushwire_group]) | list }}"
_hushwire_disables_strict: "{{ hushwire_strict | string | lower == 'false' }}"
# 0 is root's uid.
_hushwire_sets_strict: "{{ (hushwire_strict is truthy or hushwire_strict | string == '0') and not _hushwire_disables_strict | bool }}"

# The rest is for tasks/switch/ and rollback.yml. This is the member of this machine, for the module in library/.
_hushwire_arguments:
  unit: "{{ hushwire_unit }}"
  container: "{{ hushwire_container }}"
  entrypoint: "{{ hushwire_entrypoint }}"
  strict: "{{ hushwire_strict }}"
  address: "{{ hushwire_address }}"
  flags: "{{ hushwire_alertmanager_flags | default('') }}"
# Whether tasks/switch/main.yml needs that module.
_hushwire_observes: "{{ hushwire_switch | bool or _hushwire_sets_strict | bool }}"
# A failed request prints its URL, so the user and the password go into a header instead.
_hushwire_url: "{{ hushwire_alertmanager_url | default('') | regex_replace('^(\\w+://)?.*@', '\\1') }}"
_hushwire_api: "{{ _hushwire_url or _hushwire_member.url }}/api/v2"
_hushwire_login: "{{ hushwire_alertmanager_url | default('') | regex_findall('^(?:\\w+://)?(.*)@') | join }}"
# Each request also passes this as url_password, which only hides it in Ansible's logs. Passing the password itself would
# censor that word in the response too, and so in the exported silences.
_hushwire_token: "{{ (_hushwire_login ~ ('' if ':' in _hushwire_login else ':')) | replace('+', '%2B') | urldecode | b64encode }}"
_hushwire_headers: "{{ {'Authorization': 'Basic ' ~ _hushwire_token} if _hushwire_login else {} }}"
# What the run has observed, also on machines that have failed since.
_hushwire_members: "{{ ansible_play_hosts_all | map('extract', hostvars) | selectattr('_hushwire_member', 'defined')
  | map(attribute='_hushwire_member') | list }}"
_hushwire_outside: "{{ _hushwire_members | selectattr('state', '==', 'outside') | list }}"
# The members that listen on their current overlay address, and the machines whose member has yet to.
_hushwire_present: "{{ _hushwire_members | selectattr('is_present') | list }}"
_hushwire_missing: "{{ _hushwire_members | selectattr('is_missing') | map(attribute='host') | list }}"
# The member that the others join: one that runs, has the most alerts, and is on the overlay if possible.
_hushwire_best: "{{ (_hushwire_members | sort(attribute='is_held')
  | sort(attribute='is_running,alert_count,state', reverse=true) | first).host }}"
