//! The paths, names and types of released versions, so that code written against them keeps
//! compiling.
//!
//! When a public type must grow, its released form moves here, with a conversion to the private
//! type that replaces it. If the parent module of an old path still exists, that module has a
//! hidden re-export for the path.
//!
//! No other module uses these items, except for `state.rs`, which lets hushwire talk to an earlier
//! version.

#[doc(hidden)]
pub mod members;

#[doc(hidden)]
pub use crate::{
    cli::commands,
    container::{driver as docker, engine as containers},
    control::{listener, metrics, uapi},
    health::{outages::record as outages, status},
    net::{datagram, ip, offload, tcp},
    process::resolver as resolve,
    sys::{file, log},
    text::wrap,
};

pub(crate) mod cli;
pub(crate) mod config;
pub(crate) mod control;
pub(crate) mod doctor;
pub(crate) mod history;
pub(crate) mod loader;
pub(crate) mod process;
mod state;
#[doc(hidden)]
pub use history::moment;

#[doc(hidden)]
pub mod cluster {
    pub use crate::health::cluster::*;

    pub mod text {
        pub use crate::health::wire::{
            Request as Question, SHORT, max_report_len as room, read_report, write_report,
        };
    }
}

impl crate::overlay::Reconciler {
    #[doc(hidden)]
    pub fn astray(&self) -> Vec<(std::net::IpAddr, String)> {
        self.misrouted()
    }
}

/// The former module `packets::stream`, which is now `packets::tcp::transport`.
#[doc(hidden)]
pub mod stream {
    pub use crate::packets::tcp::transport::{
        TcpConnection as Carrier, accepted as answer, dialed as call, is_connected,
    };
}

#[doc(hidden)]
mod tunnel_methods {
    use std::net::{IpAddr, SocketAddr};
    use std::time::Instant;

    use crate::packets::tcp::transport::TcpConnection;
    use crate::packets::{Ended, Handle, egress_probe};
    use crate::tunnel::{Device, Endpoint, PublicKey};

    #[doc(hidden)]
    impl Device {
        pub fn ask(
            &mut self,
            now: Instant,
            to: &PublicKey,
            about: Option<&PublicKey>,
            text: &[u8],
            room: usize,
        ) {
            self.send_request(now, to, about, text, room);
        }

        pub fn answer(&mut self, now: Instant, from: &PublicKey, number: u64, text: &[u8]) {
            self.send_response(now, from, number, text);
        }

        pub fn call_on(&mut self, now: Instant, key: &PublicKey, stream: Endpoint) {
            self.stream_dialed(now, key, stream);
        }

        pub fn answer_on(
            &mut self,
            now: Instant,
            stream: Endpoint,
            datagram: &[u8],
        ) -> Option<PublicKey> {
            self.stream_accepted(now, stream, datagram)
        }

        pub fn set_no_way(&mut self, key: &PublicKey) {
            self.set_no_endpoint(key);
        }

        pub fn test_way_in(&mut self, now: Instant, can_answer: impl Fn(IpAddr, IpAddr) -> bool) {
            self.probe_ingress(now, can_answer);
        }

        pub fn begin_test(&mut self, port: u16, is_ipv4: bool, peers: &[PublicKey]) {
            self.begin_egress_probe(port, is_ipv4, peers);
        }

        pub fn cancel_test(&mut self, key: &PublicKey) {
            self.cancel_egress_probe(key);
        }

        pub fn repeat_lost_requests(&mut self, now: Instant) {
            self.retransmit_lost_syns(now);
        }
    }

    #[doc(hidden)]
    impl Handle {
        pub async fn test_way_out(
            &self,
            interface: &str,
            members: &[(PublicKey, SocketAddr)],
        ) -> Result<(), Ended> {
            egress_probe::send(self, interface, members).await
        }
    }

    #[doc(hidden)]
    impl TcpConnection {
        pub async fn carry(self) -> bool {
            self.run().await
        }
    }
}
