//! A network namespace for one test, and `ip` in it.

#![allow(unsafe_code, reason = "std has no unshare and no capset")]

use std::env;
use std::panic::resume_unwind;
use std::process::Command;
use std::thread;
use std::time::Duration;

use serde_json::Value;

/// Environment variable of the process that runs a single test.
const ALONE: &str = "HUSHWIRE_TEST_ALONE";

/// Runs a test in a new process and a new network namespace.
///
/// In a new process, because child processes of other tests have copies of all open descriptors
/// until they execute their program, so that a closed TUN or port would still be in use.
#[expect(clippy::disallowed_methods, reason = "tells the new process to run the test")]
pub(crate) fn in_namespace(test: impl FnOnce() + Send) {
    if env::var_os(ALONE).is_some() {
        return in_new_namespace(test);
    }
    let thread = thread::current();
    let test = thread.name().expect("the harness names its threads after their tests");
    let program = env::current_exe().expect("a test program has a path");
    let output = Command::new(program)
        .args(["--exact", test, "--test-threads=1", "--nocapture"])
        .env(ALONE, "")
        .output()
        .expect("cannot start this test's own process");
    let printed = String::from_utf8_lossy(&output.stdout);
    print!("{printed}");
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "the test failed, see its output above");
    assert!(printed.contains(" 1 passed;"), "the new process did not find the test {test}");
}

/// Runs a function on a thread in a new network namespace, with `lo` up.
pub(crate) fn in_new_namespace(test: impl FnOnce() + Send) {
    let result = thread::scope(|scope| {
        let enter_and_test = || {
            // SAFETY: takes no pointer, and affects only the calling thread.
            let result = unsafe { libc::unshare(libc::CLONE_NEWNET) };
            let error = std::io::Error::last_os_error();
            assert_eq!(result, 0, "a network namespace needs root (or a user namespace): {error}");
            ip("link set lo up");
            test();
        };
        scope.spawn(enter_and_test).join()
    });
    if let Err(panic) = result {
        resume_unwind(panic);
    }
}

/// Runs `ip` in the thread's namespace and returns its output.
pub(crate) fn ip(arguments: &str) -> String {
    let output = Command::new("ip")
        .args(arguments.split_whitespace())
        .output()
        .unwrap_or_else(|error| panic!("these tests need the program `ip` (iproute2): {error}"));
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "ip {arguments}: {errors}");
    String::from_utf8(output.stdout).unwrap()
}

/// Makes a pair of veths in this namespace; the named one is down. Not every kernel has the dummy
/// driver.
pub(crate) fn make_link(name: &str) {
    ip(&format!("link add {name} type veth peer name {name}-far"));
    ip(&format!("link set {name}-far up"));
}

/// Runs `ip -j` and returns the list of objects.
pub(crate) fn ip_json(arguments: &str) -> Vec<Value> {
    let text = ip(&format!("-j {arguments}"));
    // `ip -j` prints nothing for some empty lists.
    if text.trim().is_empty() { Vec::new() } else { serde_json::from_str(&text).unwrap() }
}

/// Waits up to five seconds for a condition.
pub(crate) fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    for _ in 0..500 {
        if condition() {
            return;
        }
        thread::sleep(Duration::from_millis(10));
    }
    panic!("not within 5 s: {what}");
}

/// Gives up all capabilities of the calling thread.
pub(crate) fn drop_capabilities() {
    // _LINUX_CAPABILITY_VERSION_3 and this thread, then three empty sets of two words each.
    let header: [u32; 2] = [0x2008_0522, 0];
    let sets = [0u32; 6];
    // SAFETY: capset reads a header of two words and sets of six, and affects only the calling
    // thread.
    let result = unsafe { libc::syscall(libc::SYS_capset, header.as_ptr(), sets.as_ptr()) };
    assert_eq!(result, 0, "capset: {}", std::io::Error::last_os_error());
}
