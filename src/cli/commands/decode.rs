//! `hushwire decode-in-sandbox`: decodes one response for another command. It first gives up everything but its standard
//! input and output, because that response comes from the network.

use std::io::Write;

use super::Failure;
use crate::alertmanager::memberlist;
use crate::alertmanager::observe::api;
use crate::sys::sandbox;

pub(super) fn run(format: &str, out: &mut dyn Write) -> Result<(), Failure> {
    // The binary is run as /proc/self/exe, so `ps` would show the name `exe`.
    let _ = rustix::thread::set_name(c"hushwire");
    sandbox::only_standard_streams().map_err(Failure::failed)?;
    let served = memberlist::STATE
        .serve(format, out)
        .or_else(|| api::STATUS.serve(format, out))
        .or_else(|| api::METRICS.serve(format, out))
        .or_else(|| api::ALERTS.serve(format, out));
    Ok(served.ok_or_else(|| Failure::failed(format_args!("there is no format {format}")))??)
}
