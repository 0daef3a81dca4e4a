//! The public Rust items that version 0.5 (ddcab4f) added: only these variants. This file must
//! compile unchanged.
#![allow(dead_code, reason = "compiling is the test")]

use hushwire::cause::Cause;

const CAUSES: [Cause; 11] = [
    Cause::Redirect,
    Cause::Hung,
    Cause::OutdatedAddress,
    Cause::StaleMember,
    Cause::UnknownMember,
    Cause::PortNotJoined,
    Cause::FailedPeers,
    Cause::ShortGroupInterval,
    Cause::FailingReceiver,
    Cause::ReplicaLabel,
    Cause::StartDelay,
];
