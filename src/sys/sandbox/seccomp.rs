//! Denies the system calls with which uid 0, even without capabilities, can interfere with other
//! processes and with root's files (seccomp(2)).
//!
//! This is a deny list. Which calls a process makes depends on the C library and the kernel, and an
//! allow list that missed one would stop gossip, perhaps months later. A denied call fails with
//! `ENOSYS`, for which C libraries have fallbacks. Calls newer than the list are denied too. Only
//! the process that decodes Alertmanager's state, which does nothing but compute, has an allow
//! list.
//!
//! This file is compiled only for the architectures of [`ARCHITECTURE`]; others have no filter.
//!
//! seccompiler cannot replace this: it cannot deny all newer system calls, such as `fchmodat2`.
#![expect(unsafe_code, reason = "each block says why it is sound")]

use std::io;

use libc::{c_long, sock_filter};

use crate::sys::checked;

/// This architecture's `AUDIT_ARCH_…` value from linux/audit.h. The filter checks it, because a
/// kernel may also accept the system calls of another architecture, whose numbers differ.
const ARCHITECTURE: u32 = {
    const LITTLE_ENDIAN: u32 = 0x4000_0000;
    const BITS_64: u32 = 0x8000_0000;
    let machine = if cfg!(target_arch = "x86_64") {
        BITS_64 | 62
    } else if cfg!(target_arch = "aarch64") {
        BITS_64 | 183
    } else if cfg!(target_arch = "riscv64") {
        BITS_64 | 243
    } else {
        40 // ARM
    };
    LITTLE_ENDIAN | machine
};
/// The number of `fchmodat2`, the first system call that is newer than the deny list. All calls
/// from this number on are denied, which includes the x32 ABI.
const FIRST_UNKNOWN_CALL: u32 = 452;
/// The first number of 32-bit ARM's private system calls, such as `set_tls`. They do not count as
/// unknown, although their numbers are above [`FIRST_UNKNOWN_CALL`].
const ARM_PRIVATE: u32 = 0x000f_0000;

// The `libc` crate lacks these constants for some architectures. Their values are the same on all
// architectures that have this filter.
const F_SETSIG: u32 = 10;
const F_SETOWN_EX: u32 = 15;
const FIOSETOWN: u32 = 0x8901;
const SIOCSPGRP: u32 = 0x8902;
const TIOCSIG: u32 = 0x4004_5436;
const SYS_PROCESS_MRELEASE: c_long = 448;

/// The number of a system call, and the conditions that must all hold for it to be denied.
type Rule = (c_long, Vec<Condition>);

/// A condition on 32 bits of an argument.
enum Condition {
    Is(Word, u32),
    IsNot(Word, u32),
    HasBit(Word, u32),
}

/// An offset in `struct seccomp_data`.
#[derive(Clone, Copy)]
struct Word(u32);

const NUMBER: Word = Word(0);
const ARCH: Word = Word(4);

/// Returns the offset of the lower 32 bits of a system call's argument; `index` counts from 0. For
/// an `int`, the kernel ignores the upper bits.
const fn argument(index: u32) -> Word {
    Word(16 + 8 * index)
}

/// Restricts the calling thread, and the threads and processes that it starts. Returns false if the
/// kernel does not support seccomp filters.
///
/// With `is_isolated`, the process can also neither run a program nor reach a Unix socket.
///
/// # Errors
/// The error of prctl(2).
pub(super) fn restrict(is_isolated: bool) -> io::Result<bool> {
    let mut rules = common_rules(std::process::id());
    if is_isolated {
        rules.extend(isolation_rules());
    }
    install(compile(&rules, None))
}

/// Like [`restrict`], but allows only [`RUNTIME_CALLS`], reading standard input and writing
/// standard output.
pub(super) fn restrict_to_standard_streams() -> io::Result<bool> {
    let streams = [(libc::SYS_read, 0), (libc::SYS_write, 1)];
    let rules = streams.map(|(call, stream)| (call, vec![Condition::IsNot(argument(0), stream)]));
    install(compile(&rules, Some(&[RUNTIME_CALLS, &streams.map(|(call, _)| call)].concat())))
}

fn install(mut program: Vec<sock_filter>) -> io::Result<bool> {
    let length = program.len().try_into().map_err(io::Error::other)?;
    let filter = libc::sock_fprog { len: length, filter: program.as_mut_ptr() };
    let address = &raw const filter;
    // Prefer seccomp(2) with `SPEC_ALLOW`: without that flag, Linux before 5.16 enables slow
    // Spectre mitigations. systemd's own filter may deny seccomp(2), so fall back to prctl(2).
    let operation = libc::SECCOMP_SET_MODE_FILTER;
    let flags = libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    // SAFETY: the kernel copies `len` instructions, which live through the call.
    let result = unsafe { libc::syscall(libc::SYS_seccomp, operation, flags, address) };
    if result == 0 {
        return Ok(true);
    }
    let mode = libc::SECCOMP_MODE_FILTER as libc::c_ulong;
    // SAFETY: the kernel copies `len` instructions, which live through the call.
    let result = unsafe { libc::prctl(libc::PR_SET_SECCOMP, mode, address, 0, 0) };
    match checked(result) {
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => Ok(false),
        result => result.map(|_| true),
    }
}

/// Returns the rules against running a program or reaching a Unix socket, such as Docker's.
fn isolation_rules() -> [Rule; 4] {
    let families = [libc::AF_INET, libc::AF_INET6, libc::AF_NETLINK];
    [
        (
            libc::SYS_socket,
            families.map(|family| Condition::IsNot(argument(0), family as u32)).into(),
        ),
        // Deny socketpair too, because a datagram socket from such a pair can send to any other
        // Unix socket.
        (libc::SYS_socketpair, Vec::new()),
        (libc::SYS_execve, Vec::new()),
        (libc::SYS_execveat, Vec::new()),
    ]
}

/// Returns the rules against reaching other processes and root's files.
fn common_rules(own_pid: u32) -> Vec<Rule> {
    use Condition::{HasBit, Is, IsNot};
    let [first, second, third] = [0, 1, 2].map(argument);
    let mut rules: Vec<Rule> = ALWAYS_DENIED.iter().map(|&call| (call, Vec::new())).collect();
    // Allow signals only to our own PID, which C libraries need in order to abort. PID 0 is denied
    // too, because it means the whole process group.
    for call in [libc::SYS_kill, libc::SYS_tkill, libc::SYS_tgkill] {
        rules.push((call, vec![IsNot(first, own_pid)]));
    }
    // Deny changing the limits of another process (PID 0 is the caller). Reading them is allowed:
    // then the third argument, the pointer to the new limits, is null in both of its halves.
    for half in [third, Word(third.0 + 4)] {
        rules.push((
            libc::SYS_prlimit64,
            vec![IsNot(first, 0), IsNot(first, own_pid), IsNot(half, 0)],
        ));
    }
    rules.push((libc::SYS_sched_setattr, vec![IsNot(first, 0)]));
    // Deny signal-driven I/O, with which the kernel would signal another process for us: the owner
    // of the descriptor or, for a terminal, its foreground process group.
    for &call in FCNTL {
        for command in [libc::F_SETOWN as u32, F_SETOWN_EX, F_SETSIG] {
            rules.push((call, vec![Is(second, command)]));
        }
        let is_async = HasBit(third, libc::O_ASYNC as u32);
        rules.push((call, vec![Is(second, libc::F_SETFL as u32), is_async]));
    }
    let async_io_ioctls = [FIOSETOWN, SIOCSPGRP, libc::FIOASYNC as u32];
    // These ioctls could inject input or signals into the terminal from which root has started
    // hushwire.
    let terminal_ioctls = [libc::TIOCSTI, libc::TIOCLINUX, libc::TIOCSPGRP, libc::TIOCSWINSZ];
    let terminal_ioctls = terminal_ioctls.map(|request| request as u32);
    for request in async_io_ioctls.into_iter().chain(terminal_ioctls).chain([TIOCSIG]) {
        rules.push((libc::SYS_ioctl, vec![Is(second, request)]));
    }
    rules
}

/// The calls that glibc, musl and std need to manage memory, to abort and to exit.
const RUNTIME_CALLS: &[c_long] = &[
    libc::SYS_brk,
    #[cfg(not(target_arch = "arm"))]
    libc::SYS_mmap,
    #[cfg(target_arch = "arm")]
    libc::SYS_mmap2,
    libc::SYS_mremap,
    libc::SYS_mprotect,
    libc::SYS_munmap,
    libc::SYS_futex,
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigprocmask,
    libc::SYS_rt_sigreturn,
    libc::SYS_sigaltstack,
    libc::SYS_restart_syscall,
    libc::SYS_exit,
    libc::SYS_exit_group,
];

const FCNTL: &[c_long] = &[
    libc::SYS_fcntl,
    #[cfg(target_arch = "arm")]
    libc::SYS_fcntl64,
];

const ALWAYS_DENIED: &[c_long] = &[
    // Operations that are submitted through io_uring bypass seccomp.
    libc::SYS_io_uring_setup,
    libc::SYS_io_uring_enter,
    libc::SYS_io_uring_register,
    // Memory, descriptors, signals and priorities of other processes.
    libc::SYS_ptrace,
    libc::SYS_process_vm_readv,
    libc::SYS_process_vm_writev,
    libc::SYS_process_madvise,
    SYS_PROCESS_MRELEASE,
    #[cfg(not(target_arch = "arm"))]
    libc::SYS_migrate_pages,
    libc::SYS_move_pages,
    libc::SYS_kcmp,
    libc::SYS_pidfd_getfd,
    libc::SYS_pidfd_send_signal,
    libc::SYS_rt_sigqueueinfo,
    libc::SYS_rt_tgsigqueueinfo,
    libc::SYS_perf_event_open,
    libc::SYS_setpriority,
    libc::SYS_ioprio_set,
    libc::SYS_sched_setaffinity,
    libc::SYS_sched_setparam,
    libc::SYS_sched_setscheduler,
    // Shared memory, queues and keys that belong to a user.
    libc::SYS_shmget,
    libc::SYS_shmat,
    libc::SYS_shmctl,
    libc::SYS_semget,
    libc::SYS_semop,
    libc::SYS_semtimedop,
    libc::SYS_semctl,
    libc::SYS_msgget,
    libc::SYS_msgsnd,
    libc::SYS_msgrcv,
    libc::SYS_msgctl,
    libc::SYS_mq_open,
    libc::SYS_mq_unlink,
    libc::SYS_add_key,
    libc::SYS_request_key,
    libc::SYS_keyctl,
    // The owner of a file may change its metadata, which Landlock does not restrict.
    #[cfg(any(target_arch = "x86_64", target_arch = "arm"))]
    libc::SYS_chmod,
    libc::SYS_fchmod,
    libc::SYS_fchmodat,
    #[cfg(any(target_arch = "x86_64", target_arch = "arm"))]
    libc::SYS_chown,
    #[cfg(any(target_arch = "x86_64", target_arch = "arm"))]
    libc::SYS_lchown,
    libc::SYS_fchown,
    libc::SYS_fchownat,
    libc::SYS_setxattr,
    libc::SYS_lsetxattr,
    libc::SYS_fsetxattr,
    libc::SYS_removexattr,
    libc::SYS_lremovexattr,
    libc::SYS_fremovexattr,
    // Landlock restricts truncation only since Linux 6.2.
    libc::SYS_truncate,
];

/// Compiles the rules to a classic BPF program. If `allow_list` is given, calls that are not in it
/// are denied too.
fn compile(rules: &[Rule], allow_list: Option<&[c_long]>) -> Vec<sock_filter> {
    let instruction = |code: u32, k, jt, jf| sock_filter { code: code as u16, jt, jf, k };
    let load = |Word(offset)| instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset, 0, 0);
    // `if_true` and `if_false` are the numbers of instructions to skip.
    let jump = |test, value, if_true, if_false| {
        instruction(libc::BPF_JMP | test | libc::BPF_K, value, if_true, if_false)
    };
    let return_action = |action| instruction(libc::BPF_RET | libc::BPF_K, action, 0, 0);
    let deny = return_action(libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32);

    let mut program = vec![load(ARCH), jump(libc::BPF_JEQ, ARCHITECTURE, 1, 0), deny, load(NUMBER)];
    if cfg!(target_arch = "arm") {
        program.push(jump(libc::BPF_JGE, ARM_PRIVATE, 2, 0));
    }
    program.extend([jump(libc::BPF_JGE, FIRST_UNKNOWN_CALL, 0, 1), deny]);
    for (call, conditions) in rules {
        let mut block = Vec::new();
        for (index, condition) in conditions.iter().enumerate() {
            // If a condition does not hold, jump over the rule's remaining conditions and its
            // `deny`.
            let skip = 2 * (conditions.len() - index) as u8 - 1;
            block.extend(match *condition {
                Condition::Is(word, value) => [load(word), jump(libc::BPF_JEQ, value, 0, skip)],
                Condition::IsNot(word, value) => [load(word), jump(libc::BPF_JEQ, value, skip, 0)],
                Condition::HasBit(word, bit) => [load(word), jump(libc::BPF_JSET, bit, 0, skip)],
            });
        }
        block.push(deny);
        block.extend((!conditions.is_empty()).then(|| load(NUMBER)));
        program.push(jump(libc::BPF_JEQ, *call as u32, 0, block.len() as u8));
        program.extend(block);
    }
    let allow = return_action(libc::SECCOMP_RET_ALLOW);
    for call in allow_list.unwrap_or_default() {
        program.extend([jump(libc::BPF_JEQ, *call as u32, 0, 1), allow]);
    }
    program.push(if allow_list.is_some() { deny } else { allow });
    program
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::io::{Read, Write};
    use std::net::UdpSocket;

    use super::*;

    /// The filter applies to one thread, and must hold without Landlock.
    #[test]
    fn decoder_can_allocate_but_use_no_file_socket_or_other_descriptor() {
        let directory = tempfile::TempDir::new().unwrap();
        let path = directory.path().join("file");
        let file = File::create_new(&path).unwrap();
        let attempt = || {
            rustix::thread::set_no_new_privs(true).unwrap();
            assert!(restrict_to_standard_streams().unwrap());
            let results = [
                File::open(&path).map(drop),
                fs::remove_file(&path),
                UdpSocket::bind("127.0.0.1:0").map(drop),
                (&file).read(&mut [0]).map(drop),
                (&file).write(&[0]).map(drop),
            ];
            (results.map(|result| result.err()?.raw_os_error()), vec![1_u8; 1 << 20])
        };
        let (errors, memory) = std::thread::scope(|scope| scope.spawn(attempt).join().unwrap());
        assert_eq!((errors, memory.last()), ([Some(libc::ENOSYS); 5], Some(&1)));
    }
}
