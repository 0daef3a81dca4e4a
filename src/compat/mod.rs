//! The module paths of version 0.3, so that code written against it keeps compiling.
//!
//! Nothing in hushwire uses them. An old path below a module that still exists is re-exported in that module.

#[doc(hidden)]
pub mod members;

#[doc(hidden)]
pub use crate::{
    cli::commands,
    container::{driver as docker, engine as containers},
    control::{listener, metrics, uapi},
    health::{history::outages, status},
    net::{datagram, ip, offload, tcp},
    process::resolver as resolve,
    sys::{file, log},
    text::{time as moment, wrap},
};

#[doc(hidden)]
pub mod cluster {
    pub use crate::health::cluster::*;
    pub use crate::health::wire as text;
}
