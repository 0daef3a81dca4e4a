//! TLS by HAProxy, for TCP streams alone:
//!
//! ```text
//!            left                                          right
//!   generator -> 127.0.0.1, HAProxy ==== TLS ====> HAProxy -> 127.0.0.1, sink
//! ```

use crate::link::Link;
use crate::support::iperf3::PORT;
use crate::support::lab::{Family, underlay};
use crate::support::machine::Machine;
use crate::support::process::Process;
use crate::support::{Scratch, seconds, wait_for};

/// HAProxy on both machines.
pub(crate) struct Haproxy {
    pub(crate) processes: [Process; 2],
    /// Holds the certificate and the configurations.
    _directory: Scratch,
}

impl Haproxy {
    /// The address that leads from one machine to the sink on the other one.
    pub(crate) const ADDRESS: &str = "127.0.0.1";

    /// Starts both ends with a new certificate, and waits until they listen.
    pub(crate) fn start(link: &Link) -> Self {
        let directory = Scratch::new("haproxy");
        let certificate = directory.path().join("certificate.pem").display().to_string();
        let options = ["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=bench"];
        let files = ["-keyout", &certificate, "-out", &certificate];
        link.left.run("openssl", &[&options[..], &files].concat());

        let plain = format!("{}:{PORT}", Self::ADDRESS);
        let encrypted = format!("{}:9443", underlay(2, Family::V4));
        // Each end accepts only the certificate of the other one.
        let tls = format!("ssl crt {certificate} ca-file {certificate} verify required");
        let start = |machine: &Machine, from: &str, to: &str| {
            let file = directory.path().join(&machine.name);
            let text = format!(
                "defaults\n mode tcp\n timeout connect 5s\n timeout client 60s\n timeout server 60s\n\
                 listen stream\n bind {from}\n server next {to}\n"
            );
            std::fs::write(&file, text).expect("cannot write a file");
            // HAProxy uses the default of its machine. Linux may not allow CUBIC as the default of
            // a namespace, but always allows Reno. With such short round trips, both grow alike.
            machine.sysctl("net/ipv4/tcp_congestion_control", "reno");
            let process = machine.start("haproxy", &["-db", "-f", &file.display().to_string()]);
            wait_for("HAProxy to listen", seconds(10), || {
                (!machine.run("ss", &["-Htln"]).is_empty()).then_some(())
            });
            process
        };
        let processes = [
            start(&link.left, &plain, &format!("{encrypted} {tls}")),
            start(&link.right, &format!("{encrypted} {tls}"), &plain),
        ];
        Self { processes, _directory: directory }
    }
}
