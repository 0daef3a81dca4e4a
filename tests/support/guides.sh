# Finds the code blocks of the guides by name, for the tests that type them.
#
# A guide names a block with an HTML comment on the line above it, which holds "block:" and the name. Tests spell each name
# out in the same way, so that tests/repository/guides/readme.rs finds those that no guide has.
# shellcheck shell=bash

guides_root=$(realpath "${BASH_SOURCE[0]%/*}/../..")

# guide_block NAME: prints that block, without the indentation of a list item. Calls the script's `fail` unless exactly one
# guide has it.
guide_block() {
  find "$guides_root"/{README.md,config} -name '*.md' -exec awk -v mark="<!-- $1 -->" -v name="$1" '
    inside && /^ *```/ { inside = 0 }
    inside { print substr($0, indent); lines++ }
    marked && /^ *```/ { inside = 1; indent = index($0, "`"); found++ }
    { marked = index($0, mark) }
    END {
      if (found == 1 && lines) exit
      printf "the guides have %d blocks named %s, with %d lines\n", found, name, lines >"/dev/stderr"
      exit 1
    }' {} + || fail "cannot read $1 from the guides"
}
