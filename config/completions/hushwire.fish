# Print an optspec for argparse to handle cmd's options that are independent of any subcommand.
function __fish_hushwire_global_optspecs
    string join \n f/foreground h/help V/version
end

function __fish_hushwire_needs_command
    # Figure out if the current invocation already has a command.
    set -l cmd (commandline -opc)
    set -e cmd[1]
    argparse -s (__fish_hushwire_global_optspecs) -- $cmd 2>/dev/null
    or return
    if set -q argv[1]
        # Also print the command, so this can be used to figure out what it is.
        echo $argv[1]
        return 1
    end
    return 0
end

function __fish_hushwire_using_subcommand
    set -l cmd (__fish_hushwire_needs_command)
    test -z "$cmd"
    and return 1
    contains -- $cmd[1] $argv
end

complete -c hushwire -n "__fish_hushwire_needs_command" -s f -l foreground -d 'Run the bare device in the foreground'
complete -c hushwire -n "__fish_hushwire_needs_command" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c hushwire -n "__fish_hushwire_needs_command" -s V -l version -d 'Print version'
complete -c hushwire -n "__fish_hushwire_needs_command" -a "up" -d 'Run the tunnel, in the foreground'
complete -c hushwire -n "__fish_hushwire_needs_command" -a "firewall" -d 'Install the firewall table that keeps gossip in the overlay'
complete -c hushwire -n "__fish_hushwire_needs_command" -a "check" -d 'Validate the configuration; changes nothing'
complete -c hushwire -n "__fish_hushwire_needs_command" -a "reload" -d 'Reload the configuration of the running hushwire'
complete -c hushwire -n "__fish_hushwire_needs_command" -a "status" -d 'Show which peers are up, their traffic and dropped packets'
complete -c hushwire -n "__fish_hushwire_needs_command" -a "wait" -d 'Wait until the overlay is ready: for deploy scripts and health checks'
complete -c hushwire -n "__fish_hushwire_needs_command" -a "doctor" -d 'Diagnose why gossip fails, and suggest a fix'
complete -c hushwire -n "__fish_hushwire_needs_command" -a "init" -d 'Generate this machine\'s key, and print its `[[peer]]` block'
complete -c hushwire -n "__fish_hushwire_needs_command" -a "alertmanager-flags" -d 'Print the Alertmanager flags for this machine'
complete -c hushwire -n "__fish_hushwire_needs_command" -a "genkey" -d 'Print a new private key, as `wg genkey` does'
complete -c hushwire -n "__fish_hushwire_needs_command" -a "pubkey" -d 'Read a private key and print its public key, as `wg pubkey` does'
complete -c hushwire -n "__fish_hushwire_needs_command" -a "genpsk" -d 'Print a new preshared key, as `wg genpsk` does'
complete -c hushwire -n "__fish_hushwire_needs_command" -a "exec" -d 'Run an Alertmanager on the overlay'
complete -c hushwire -n "__fish_hushwire_needs_command" -a "attach" -d 'Put the Alertmanager of a service or container on the overlay'
complete -c hushwire -n "__fish_hushwire_needs_command" -a "detach" -d 'Take the Alertmanager of a service or container off the overlay'
complete -c hushwire -n "__fish_hushwire_needs_command" -a "init-site" -d 'Generate the keys and peer blocks of a Kubernetes site'
complete -c hushwire -n "__fish_hushwire_needs_command" -a "install-launcher" -d 'Copy this binary into a directory, for a container'
complete -c hushwire -n "__fish_hushwire_needs_command" -a "run" -d 'Run the tunnel and an Alertmanager together'
complete -c hushwire -n "__fish_hushwire_needs_command" -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c hushwire -n "__fish_hushwire_using_subcommand up" -l config -d 'The configuration file [default: /etc/hushwire/hushwire.toml]' -r -F
complete -c hushwire -n "__fish_hushwire_using_subcommand up" -l log-level -d 'The log level [default: $LOG_LEVEL, else info]' -r -f -a "silent\t'No lines'
error\t'Fatal errors'
warn\t'Problems that do not stop hushwire'
info\t'Peers and the overlay going up or down'
debug\t'The reason why something was not done'
trace\t'Single packets'"
complete -c hushwire -n "__fish_hushwire_using_subcommand up" -l watch -d 'Reload when the configuration file or a key file changes'
complete -c hushwire -n "__fish_hushwire_using_subcommand up" -l sidecar -d 'Run in Alertmanager\'s own network namespace, such as a pod'
complete -c hushwire -n "__fish_hushwire_using_subcommand up" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c hushwire -n "__fish_hushwire_using_subcommand firewall" -l config -d 'The configuration file [default: /etc/hushwire/hushwire.toml]' -r -F
complete -c hushwire -n "__fish_hushwire_using_subcommand firewall" -l remove -d 'Remove the tables of all interfaces, and turn off a strict that has turned itself on'
complete -c hushwire -n "__fish_hushwire_using_subcommand firewall" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c hushwire -n "__fish_hushwire_using_subcommand check" -l config -d 'The configuration file [default: /etc/hushwire/hushwire.toml]' -r -F
complete -c hushwire -n "__fish_hushwire_using_subcommand check" -l member -d 'With --json: Alertmanager\'s service, or docker:NAME [default: the only Alertmanager here]' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand check" -l json -d 'Print the state of hushwire, strict and Alertmanager on this machine as JSON'
complete -c hushwire -n "__fish_hushwire_using_subcommand check" -l no-member -d 'With --json: omit Alertmanager\'s state, which can take a minute to become clear'
complete -c hushwire -n "__fish_hushwire_using_subcommand check" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c hushwire -n "__fish_hushwire_using_subcommand reload" -l interface -d 'The interface of the running hushwire [default: as configured, else hush0]' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand reload" -l config -d 'The configuration file [default: /etc/hushwire/hushwire.toml]' -r -F
complete -c hushwire -n "__fish_hushwire_using_subcommand reload" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c hushwire -n "__fish_hushwire_using_subcommand status" -l interface -d 'The interface of the running hushwire [default: as configured, else hush0]' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand status" -l config -d 'The configuration file [default: /etc/hushwire/hushwire.toml]' -r -F
complete -c hushwire -n "__fish_hushwire_using_subcommand status" -l json -d 'Print JSON, for scripts'
complete -c hushwire -n "__fish_hushwire_using_subcommand status" -l cluster -d 'With --json, also query the peers for their view'
complete -c hushwire -n "__fish_hushwire_using_subcommand status" -l watch -d 'Print the status each second until interrupted; with --json, as one line'
complete -c hushwire -n "__fish_hushwire_using_subcommand status" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c hushwire -n "__fish_hushwire_using_subcommand wait" -l peers -d 'The number of peers that must be up' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand wait" -l member -d 'With --ready or --next: Alertmanager\'s service, or docker:NAME, if several run here' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand wait" -l timeout -d 'Fail after this many seconds, such as 30 or 0.5. With this option, also wait for hushwire to start. Without it, fail at once if no hushwire runs, else after 30 s plus --alert-resend. --ready and --next fail after 60 s plus the time that the member must have run' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand wait" -l interface -d 'The interface of the running hushwire [default: as configured, else hush0]' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand wait" -l config -d 'The configuration file [default: /etc/hushwire/hushwire.toml]' -r -F
complete -c hushwire -n "__fish_hushwire_using_subcommand wait" -l label -d 'With --tunnels, --joined, --cluster or --next: the Alertmanagers\' --cluster.label [default: the local Alertmanager\'s]' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand wait" -l alert-resend -d 'With --next, --ready or --cluster: how long Alertmanager must have run, so that Prometheus has resent its alerts. Without a value, that is 130 s, enough for an evaluation interval of up to 2m' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand wait" -l tunnels -d 'Also wait until all peers of the file are up, and no firewall blocks the gossip port through the tunnel. This needs no Alertmanager, and adds 17 s to the timeout'
complete -c hushwire -n "__fish_hushwire_using_subcommand wait" -l joined -d 'Also wait until the Alertmanager here is in one cluster with all others, moved or not, and each of them answers through the tunnel'
complete -c hushwire -n "__fish_hushwire_using_subcommand wait" -l cluster -d 'Also wait until all Alertmanagers have settled, reach each other, and have the same silences'
complete -c hushwire -n "__fish_hushwire_using_subcommand wait" -l ready -d 'Wait until the API of the Alertmanager here answers, if only to ask for a password or TLS'
complete -c hushwire -n "__fish_hushwire_using_subcommand wait" -l next -d 'Wait until the next Alertmanager may restart: the one here answers, is in its cluster, has settled, and has had 130 s to get its alerts again'
complete -c hushwire -n "__fish_hushwire_using_subcommand wait" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c hushwire -n "__fish_hushwire_using_subcommand doctor" -l at -d 'Print the outages around an earlier time, and their causes' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand doctor" -l interface -d 'The interface of the running hushwire [default: as configured, else hush0]' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand doctor" -l config -d 'The configuration file [default: /etc/hushwire/hushwire.toml]' -r -F
complete -c hushwire -n "__fish_hushwire_using_subcommand doctor" -l json -d 'Print JSON, for scripts'
complete -c hushwire -n "__fish_hushwire_using_subcommand doctor" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c hushwire -n "__fish_hushwire_using_subcommand init" -l name -d 'The name of this machine, for people and for Alertmanager [default: HOST up to its first dot]' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand init" -l address -d 'A new address for the tunnel, from a subnet that your network does not use; may be repeated' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand init" -l endpoint -d 'An endpoint to use instead of HOST; may be repeated. It is UDP, unless `tcp:` precedes it. Behind NAT, give --name and neither HOST nor an endpoint' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand init" -l config -d 'The configuration file [default: /etc/hushwire/hushwire.toml]' -r -F
complete -c hushwire -n "__fish_hushwire_using_subcommand init" -l strict -d 'Block gossip outside the tunnel for this user, who runs Alertmanager. Leave it out for a live cluster, where strict turns itself on once all members have moved' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand init" -l block-only -d 'Print no `[filter]`, because the configuration file has one'
complete -c hushwire -n "__fish_hushwire_using_subcommand init" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c hushwire -n "__fish_hushwire_using_subcommand alertmanager-flags" -l config -d 'The configuration file [default: /etc/hushwire/hushwire.toml]' -r -F
complete -c hushwire -n "__fish_hushwire_using_subcommand alertmanager-flags" -l peer-name -d 'Add --cluster.peer-name, for Alertmanager 0.30 and later only'
complete -c hushwire -n "__fish_hushwire_using_subcommand alertmanager-flags" -l one-per-line -d 'Print each flag on a line of its own'
complete -c hushwire -n "__fish_hushwire_using_subcommand alertmanager-flags" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c hushwire -n "__fish_hushwire_using_subcommand genkey" -l out -d 'Write the key to this new file, with mode 0600, instead of printing it' -r -F
complete -c hushwire -n "__fish_hushwire_using_subcommand genkey" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c hushwire -n "__fish_hushwire_using_subcommand pubkey" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c hushwire -n "__fish_hushwire_using_subcommand genpsk" -l out -d 'Write the key to this new file, with mode 0600, instead of printing it' -r -F
complete -c hushwire -n "__fish_hushwire_using_subcommand genpsk" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c hushwire -n "__fish_hushwire_using_subcommand exec" -l name -d 'The name of this machine in the configuration [default: what hushwire has published in its state directory]' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand exec" -l state-directory -d 'hushwire\'s state directory [default: /var/lib/hushwire]' -r -F
complete -c hushwire -n "__fish_hushwire_using_subcommand exec" -l wait -d 'How long to wait for the overlay address before starting without it' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand exec" -l migrate -d 'Temporarily keep plaintext gossip, while a live cluster migrates' -r -f -a "listen\t'Step 1: accept gossip from the overlay too'
advertise\t'Step 2: also advertise the overlay address'"
complete -c hushwire -n "__fish_hushwire_using_subcommand exec" -l config -d 'The configuration file [default: /etc/hushwire/hushwire.toml]' -r -F
complete -c hushwire -n "__fish_hushwire_using_subcommand exec" -l dry-run -d 'Print the command instead of running it'
complete -c hushwire -n "__fish_hushwire_using_subcommand exec" -l replace-peer-name -d 'Replace the value of --cluster.peer-name with this machine\'s name'
complete -c hushwire -n "__fish_hushwire_using_subcommand exec" -l no-timers -d 'Keep Alertmanager\'s default timers, and send no leave after a crash'
complete -c hushwire -n "__fish_hushwire_using_subcommand exec" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c hushwire -n "__fish_hushwire_using_subcommand attach" -l alert-resend -d 'After restarting a member of a live cluster, give Prometheus this long to resend its alerts [default: 130]' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand attach" -l migrate -d 'Temporarily keep plaintext gossip, while a live cluster migrates' -r -f -a "listen\t'Step 1: accept gossip from the overlay too'
advertise\t'Step 2: also advertise the overlay address'"
complete -c hushwire -n "__fish_hushwire_using_subcommand attach" -l config -d 'The configuration file [default: /etc/hushwire/hushwire.toml]' -r -F
complete -c hushwire -n "__fish_hushwire_using_subcommand attach" -l no-restart -d 'Do not restart the service, or hushwire; the change takes effect at its next start'
complete -c hushwire -n "__fish_hushwire_using_subcommand attach" -l no-timers -d 'Keep Alertmanager\'s default timers, and send no leave after a crash'
complete -c hushwire -n "__fish_hushwire_using_subcommand attach" -l force -d 'Attach it even if that splits a live cluster, or cuts off a member, and do not wait'
complete -c hushwire -n "__fish_hushwire_using_subcommand attach" -l json -d 'Print the result as JSON, with the fields "changed" and "message"'
complete -c hushwire -n "__fish_hushwire_using_subcommand attach" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c hushwire -n "__fish_hushwire_using_subcommand detach" -l alert-resend -d 'After restarting a member of a live cluster, give Prometheus this long to resend its alerts [default: 130]' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand detach" -l no-restart -d 'Do not restart the service, or hushwire; the change takes effect at its next start'
complete -c hushwire -n "__fish_hushwire_using_subcommand detach" -l restore -d 'Use the service\'s own cluster flags again, which may mean plaintext gossip'
complete -c hushwire -n "__fish_hushwire_using_subcommand detach" -l force -d 'Do not wait for the cluster, and with --restore, go ahead although strict is in force'
complete -c hushwire -n "__fish_hushwire_using_subcommand detach" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c hushwire -n "__fish_hushwire_using_subcommand init-site" -l address -d 'The overlay address of the first replica; the others count up from it' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand init-site" -l udp-only -d 'Add no TCP fallback, for a load balancer that cannot mix UDP and TCP'
complete -c hushwire -n "__fish_hushwire_using_subcommand init-site" -l rotate -d 'Start a key rotation: generate new keys, and rename the current ones to *.old'
complete -c hushwire -n "__fish_hushwire_using_subcommand init-site" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c hushwire -n "__fish_hushwire_using_subcommand install-launcher" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c hushwire -n "__fish_hushwire_using_subcommand run" -l user -d 'Alertmanager\'s user and group, as names or numbers; required as root' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand run" -l config -d 'The configuration file [default: /etc/hushwire/hushwire.toml]' -r -F
complete -c hushwire -n "__fish_hushwire_using_subcommand run" -l log-level -d 'The log level [default: $LOG_LEVEL, else info]' -r -f -a "silent\t'No lines'
error\t'Fatal errors'
warn\t'Problems that do not stop hushwire'
info\t'Peers and the overlay going up or down'
debug\t'The reason why something was not done'
trace\t'Single packets'"
complete -c hushwire -n "__fish_hushwire_using_subcommand run" -l state-directory -d 'hushwire\'s state directory [default: /var/lib/hushwire]' -r -F
complete -c hushwire -n "__fish_hushwire_using_subcommand run" -l wait -d 'How long to wait for the tunnel before starting Alertmanager without it' -r
complete -c hushwire -n "__fish_hushwire_using_subcommand run" -l migrate -d 'Temporarily keep plaintext gossip, while a live cluster migrates' -r -f -a "listen\t'Step 1: accept gossip from the overlay too'
advertise\t'Step 2: also advertise the overlay address'"
complete -c hushwire -n "__fish_hushwire_using_subcommand run" -l no-timers -d 'Keep Alertmanager\'s default timers, and send no leave after a crash'
complete -c hushwire -n "__fish_hushwire_using_subcommand run" -l replace-peer-name -d 'Replace the value of --cluster.peer-name with this machine\'s name'
complete -c hushwire -n "__fish_hushwire_using_subcommand run" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c hushwire -n "__fish_hushwire_using_subcommand help; and not __fish_seen_subcommand_from up firewall check reload status wait doctor init alertmanager-flags genkey pubkey genpsk exec attach detach init-site install-launcher run help" -f -a "up" -d 'Run the tunnel, in the foreground'
complete -c hushwire -n "__fish_hushwire_using_subcommand help; and not __fish_seen_subcommand_from up firewall check reload status wait doctor init alertmanager-flags genkey pubkey genpsk exec attach detach init-site install-launcher run help" -f -a "firewall" -d 'Install the firewall table that keeps gossip in the overlay'
complete -c hushwire -n "__fish_hushwire_using_subcommand help; and not __fish_seen_subcommand_from up firewall check reload status wait doctor init alertmanager-flags genkey pubkey genpsk exec attach detach init-site install-launcher run help" -f -a "check" -d 'Validate the configuration; changes nothing'
complete -c hushwire -n "__fish_hushwire_using_subcommand help; and not __fish_seen_subcommand_from up firewall check reload status wait doctor init alertmanager-flags genkey pubkey genpsk exec attach detach init-site install-launcher run help" -f -a "reload" -d 'Reload the configuration of the running hushwire'
complete -c hushwire -n "__fish_hushwire_using_subcommand help; and not __fish_seen_subcommand_from up firewall check reload status wait doctor init alertmanager-flags genkey pubkey genpsk exec attach detach init-site install-launcher run help" -f -a "status" -d 'Show which peers are up, their traffic and dropped packets'
complete -c hushwire -n "__fish_hushwire_using_subcommand help; and not __fish_seen_subcommand_from up firewall check reload status wait doctor init alertmanager-flags genkey pubkey genpsk exec attach detach init-site install-launcher run help" -f -a "wait" -d 'Wait until the overlay is ready: for deploy scripts and health checks'
complete -c hushwire -n "__fish_hushwire_using_subcommand help; and not __fish_seen_subcommand_from up firewall check reload status wait doctor init alertmanager-flags genkey pubkey genpsk exec attach detach init-site install-launcher run help" -f -a "doctor" -d 'Diagnose why gossip fails, and suggest a fix'
complete -c hushwire -n "__fish_hushwire_using_subcommand help; and not __fish_seen_subcommand_from up firewall check reload status wait doctor init alertmanager-flags genkey pubkey genpsk exec attach detach init-site install-launcher run help" -f -a "init" -d 'Generate this machine\'s key, and print its `[[peer]]` block'
complete -c hushwire -n "__fish_hushwire_using_subcommand help; and not __fish_seen_subcommand_from up firewall check reload status wait doctor init alertmanager-flags genkey pubkey genpsk exec attach detach init-site install-launcher run help" -f -a "alertmanager-flags" -d 'Print the Alertmanager flags for this machine'
complete -c hushwire -n "__fish_hushwire_using_subcommand help; and not __fish_seen_subcommand_from up firewall check reload status wait doctor init alertmanager-flags genkey pubkey genpsk exec attach detach init-site install-launcher run help" -f -a "genkey" -d 'Print a new private key, as `wg genkey` does'
complete -c hushwire -n "__fish_hushwire_using_subcommand help; and not __fish_seen_subcommand_from up firewall check reload status wait doctor init alertmanager-flags genkey pubkey genpsk exec attach detach init-site install-launcher run help" -f -a "pubkey" -d 'Read a private key and print its public key, as `wg pubkey` does'
complete -c hushwire -n "__fish_hushwire_using_subcommand help; and not __fish_seen_subcommand_from up firewall check reload status wait doctor init alertmanager-flags genkey pubkey genpsk exec attach detach init-site install-launcher run help" -f -a "genpsk" -d 'Print a new preshared key, as `wg genpsk` does'
complete -c hushwire -n "__fish_hushwire_using_subcommand help; and not __fish_seen_subcommand_from up firewall check reload status wait doctor init alertmanager-flags genkey pubkey genpsk exec attach detach init-site install-launcher run help" -f -a "exec" -d 'Run an Alertmanager on the overlay'
complete -c hushwire -n "__fish_hushwire_using_subcommand help; and not __fish_seen_subcommand_from up firewall check reload status wait doctor init alertmanager-flags genkey pubkey genpsk exec attach detach init-site install-launcher run help" -f -a "attach" -d 'Put the Alertmanager of a service or container on the overlay'
complete -c hushwire -n "__fish_hushwire_using_subcommand help; and not __fish_seen_subcommand_from up firewall check reload status wait doctor init alertmanager-flags genkey pubkey genpsk exec attach detach init-site install-launcher run help" -f -a "detach" -d 'Take the Alertmanager of a service or container off the overlay'
complete -c hushwire -n "__fish_hushwire_using_subcommand help; and not __fish_seen_subcommand_from up firewall check reload status wait doctor init alertmanager-flags genkey pubkey genpsk exec attach detach init-site install-launcher run help" -f -a "init-site" -d 'Generate the keys and peer blocks of a Kubernetes site'
complete -c hushwire -n "__fish_hushwire_using_subcommand help; and not __fish_seen_subcommand_from up firewall check reload status wait doctor init alertmanager-flags genkey pubkey genpsk exec attach detach init-site install-launcher run help" -f -a "install-launcher" -d 'Copy this binary into a directory, for a container'
complete -c hushwire -n "__fish_hushwire_using_subcommand help; and not __fish_seen_subcommand_from up firewall check reload status wait doctor init alertmanager-flags genkey pubkey genpsk exec attach detach init-site install-launcher run help" -f -a "run" -d 'Run the tunnel and an Alertmanager together'
complete -c hushwire -n "__fish_hushwire_using_subcommand help; and not __fish_seen_subcommand_from up firewall check reload status wait doctor init alertmanager-flags genkey pubkey genpsk exec attach detach init-site install-launcher run help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
