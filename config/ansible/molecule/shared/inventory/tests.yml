---
# What the tests add to the shipped inventory.
alertmanager:
  vars:
    hushwire_package: "{{ lookup('env', 'HUSHWIRE_PACKAGE') }}"
    # files/fire.sh resends every 5 s.
    alert_resend_seconds: 15
    last_page_seconds: 20
    api: http://127.0.0.1:9093/api/v2
    guide: "{{ lookup('file', playbook_dir ~ '/../../../docs/ansible.md') }}"
    # The guide's named blocks.
    blocks: "{{ dict(guide | regex_findall('(?s)<!-- (?:copy of )?(block:[a-z-]+) -->.```[a-z]+.(.*?)```')) }}"
    shipped_playbook: "{{ lookup('file', playbook_dir ~ '/../../playbook.yml') }}"
    # A user's own task keeps its network.
    own_network_playbook: "{{ shipped_playbook | regex_replace('network_mode: host.*', 'ports: [\"9093:9093\"]') }}"
    number: "{{ hushwire_address[-1] }}"
    scratch: "{{ lookup('env', 'PAGES') | dirname }}"
