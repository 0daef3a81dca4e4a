//! Refuses system calls by which user 0 reaches other processes and root's files, although it has no capability (seccomp(2)).
//!
//! This is a list of refused calls, not of allowed ones. Which calls a program makes depends on the C library, its version and
//! the kernel. A list of allowed calls that misses one would end gossip, perhaps months later in a rare case. A refused
//! call fails as on a kernel that does not have it, and the C libraries go on without it.

use std::io;

use libc::{c_long, sock_filter};

use crate::sys::checked;

/// When a call is refused.
enum When {
    Always,
    /// Unless the argument with this number, counted from 0, has one of these values.
    Unless(u32, Vec<u32>),
    /// If the argument with this number has this value.
    If(u32, u32),
}

/// The architecture of this program's calls (`AUDIT_ARCH_…` in linux/audit.h): another one numbers them in another way.
const ARCHITECTURE: Option<u32> = {
    /// 64 bits, least significant byte first.
    const WIDE: u32 = 0xC000_0000;
    const NARROW: u32 = 0x4000_0000;
    if cfg!(target_endian = "big") {
        None
    } else if cfg!(all(target_arch = "x86_64", target_pointer_width = "64")) {
        Some(WIDE | 62)
    } else if cfg!(target_arch = "aarch64") {
        Some(WIDE | 183)
    } else if cfg!(target_arch = "arm") {
        Some(NARROW | 40)
    } else if cfg!(target_arch = "riscv64") {
        Some(WIDE | 243)
    } else {
        None
    }
};
/// On x86_64, the calls of the x32 architecture have numbers from here on.
const X32: u32 = 0x4000_0000;
/// Numbers that the `libc` crate does not have for each architecture.
const SYS_FCHMODAT2: c_long = 452;
const SYS_SETXATTRAT: c_long = 463;

/// Restricts the calling thread, and threads and programs that it starts later. Returns false if the kernel or the
/// architecture has no such filters.
///
/// A process that `is_alone` can start no program and reach no Unix socket either.
///
/// # Errors
/// The error of prctl(2).
pub(super) fn restrict(is_alone: bool) -> io::Result<bool> {
    let Some(architecture) = ARCHITECTURE else { return Ok(false) };
    let mut refused = refused_to_all(std::process::id());
    if is_alone {
        refused.extend(refused_to_one_alone());
    }
    let mut program = program(architecture, &refused);
    let length = program.len().try_into().map_err(io::Error::other)?;
    let filter = libc::sock_fprog { len: length, filter: program.as_mut_ptr() };
    let (mode, address) = (libc::SECCOMP_MODE_FILTER as libc::c_ulong, &raw const filter);
    // Until version 5.16, the kernel slows a process with a filter down, unless this flag says that it runs no code of
    // others. systemd's own filter may refuse this call.
    let (set, fast) = (libc::SECCOMP_SET_MODE_FILTER, libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW);
    // SAFETY: the kernel copies `len` instructions, which live through the call.
    let result = unsafe { libc::syscall(libc::SYS_seccomp, set, fast, address) };
    if result == 0 {
        return Ok(true);
    }
    // SAFETY: as above.
    let result = unsafe { libc::prctl(libc::PR_SET_SECCOMP, mode, address, 0, 0) };
    match checked(result) {
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => Ok(false),
        result => result.map(|_| true),
    }
}

/// Returns the calls that start a program or reach a Unix socket, such as that of Docker.
fn refused_to_one_alone() -> [(c_long, When); 4] {
    let families = [libc::AF_INET, libc::AF_INET6, libc::AF_NETLINK].map(|it| it as u32);
    [
        (libc::SYS_socket, When::Unless(0, families.into())),
        // A pair can send to other sockets as well.
        (libc::SYS_socketpair, When::Always),
        (libc::SYS_execve, When::Always),
        (libc::SYS_execveat, When::Always),
    ]
}

/// Returns the calls that reach other processes and files of root. `own` is the number of this process.
fn refused_to_all(own: u32) -> Vec<(c_long, When)> {
    let always = [
        // It makes calls that no filter sees.
        libc::SYS_io_uring_setup,
        libc::SYS_io_uring_enter,
        libc::SYS_io_uring_register,
        // Memory, descriptors, signals and priorities of other processes.
        libc::SYS_ptrace,
        libc::SYS_process_vm_readv,
        libc::SYS_process_vm_writev,
        libc::SYS_process_madvise,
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
        // Memory, queues and keys that belong to a user.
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
        // The owner of a file may open it to everybody, and Landlock does not know these calls.
        #[cfg(any(target_arch = "x86_64", target_arch = "arm"))]
        libc::SYS_chmod,
        libc::SYS_fchmod,
        libc::SYS_fchmodat,
        SYS_FCHMODAT2,
        libc::SYS_setxattr,
        libc::SYS_lsetxattr,
        libc::SYS_fsetxattr,
        SYS_SETXATTRAT,
    ];
    let mut refused = vec![
        // The C libraries end a process by a signal to itself. 0 would be its process group.
        (libc::SYS_kill, When::Unless(0, vec![own])),
        (libc::SYS_tkill, When::Unless(0, vec![own])),
        (libc::SYS_tgkill, When::Unless(0, vec![own])),
        // Here, 0 is the calling process.
        (libc::SYS_prlimit64, When::Unless(0, vec![0, own])),
        // Here, 0 is the calling thread.
        (libc::SYS_sched_setattr, When::Unless(0, vec![0])),
        // Keys typed into the terminal from which root has started hushwire.
        (libc::SYS_ioctl, When::If(1, libc::TIOCSTI as u32)),
        (libc::SYS_ioctl, When::If(1, libc::TIOCLINUX as u32)),
    ];
    refused.extend(always.map(|call| (call, When::Always)));
    refused
}

/// Returns the filter: a program for the kernel's packet filter that sees the number and the arguments of a call.
fn program(architecture: u32, refused: &[(c_long, When)]) -> Vec<sock_filter> {
    let instruction = |code: u32, k, jt, jf| sock_filter { code: code as u16, jt, jf, k };
    // Offsets in `struct seccomp_data`.
    let load = |offset| instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset, 0, 0);
    // The kernel ignores the upper half of all arguments that are compared here, so the filter does as well.
    let load_argument = |number: u32| load(16 + 8 * number);
    // `yes` and `no` are the numbers of instructions to skip.
    let if_equal =
        |value, yes, no| instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, value, yes, no);
    let end = |action| instruction(libc::BPF_RET | libc::BPF_K, action, 0, 0);
    let refuse = end(libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32);
    let allow = end(libc::SECCOMP_RET_ALLOW);

    let mut program = vec![load(4), if_equal(architecture, 1, 0), refuse, load(0)];
    if cfg!(target_arch = "x86_64") {
        program.push(instruction(libc::BPF_JMP | libc::BPF_JGE | libc::BPF_K, X32, 0, 1));
        program.push(refuse);
    }
    for (call, when) in refused {
        let block = match when {
            When::Always => vec![refuse],
            When::Unless(argument, values) => {
                let mut block = vec![load_argument(*argument)];
                let left = (1..=values.len() as u8).rev();
                block
                    .extend(values.iter().zip(left).map(|(value, left)| if_equal(*value, left, 0)));
                block.extend([refuse, allow]);
                block
            }
            When::If(argument, value) => {
                // The number of the call is needed again.
                vec![load_argument(*argument), if_equal(*value, 0, 1), refuse, load(0)]
            }
        };
        program.push(if_equal(*call as u32, 0, block.len() as u8));
        program.extend(block);
    }
    program.push(allow);
    program
}
