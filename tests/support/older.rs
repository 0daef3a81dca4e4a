//! Runs a program as on an older kernel: one system call fails, by a seccomp(2) filter.

use nix::libc;

use super::process::need;

/// `perl -e REFUSE PRCTL NUMBER ERROR ARGUMENT PROGRAM ARGUMENT...` runs a program for which one
/// system call fails, if its third argument has the given value or none is given. It sets
/// no_new_privs (38) and a filter (`PR_SET_SECCOMP` 22, mode 2): load the number of the call;
/// compare it; perhaps the same for the argument; return the error; allow all others.
const REFUSE: &str = r#"
    my ($prctl, $number, $error, $third) = (shift, shift, shift, shift);
    my @argument = $third eq 'any' ? () : ([0x20, 0, 0, 32], [0x15, 0, 1, $third]);
    my @program = ([0x20, 0, 0, 0], [0x15, 0, 1 + @argument, $number], @argument,
        [0x06, 0, 0, 0x50000 | $error], [0x06, 0, 0, 0x7fff0000]);
    my $program = join '', map { pack 'SCCL', @$_ } @program;
    my $filter = pack 'S x![P] P', scalar @program, $program;
    syscall($prctl + 0, 38, 1, 0, 0, 0) == 0 or die "no_new_privs: $!";
    syscall($prctl + 0, 22, 2, $filter) == 0 or die "seccomp: $!";
    exec @ARGV or die "exec: $!";
"#;

/// Returns the words before a command that make a system call fail, for any or for one value of its
/// third argument.
pub(crate) fn without(call: libc::c_long, third: Option<i32>, error: libc::c_int) -> Vec<String> {
    need("perl");
    let third = third.map_or("any".to_owned(), |third| third.to_string());
    let numbers = [libc::SYS_prctl, call, error.into()].map(|number| number.to_string());
    let words = ["perl", "-e", REFUSE].map(str::to_owned);
    words.into_iter().chain(numbers).chain([third]).collect()
}
