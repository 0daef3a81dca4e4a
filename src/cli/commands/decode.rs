//! `hushwire decode-in-sandbox`: decodes one response for another command. It first enters a
//! sandbox that leaves only its standard streams, because the response comes from the network.

use clap::Args;

use super::Failure;
use crate::alertmanager::memberlist;
use crate::alertmanager::observe::api;
use crate::cli::output::OutputError;
use crate::sys::sandbox;

/// Decode a response of Alertmanager; other commands run this for each one
#[derive(Debug, Args)]
pub(crate) struct DecodeInSandboxArgs {
    format: String,
}

pub(super) fn run(arguments: &DecodeInSandboxArgs) -> Result<(), Failure> {
    // The binary is run as /proc/self/exe, so `ps` would show the name `exe`. Nothing else depends
    // on the name.
    let _ = rustix::thread::set_name(c"hushwire");
    sandbox::only_standard_streams().map_err(Failure::failed)?;

    let (format, out) = (&arguments.format, &mut std::io::stdout());
    let served = memberlist::STATE
        .serve(format, out)
        .or_else(|| api::STATUS.serve(format, out))
        .or_else(|| api::METRICS.serve(format, out))
        .or_else(|| api::ALERTS.serve(format, out))
        .or_else(|| api::SILENCES.serve(format, out))
        .or_else(|| api::COMMAND_LINE.serve(format, out));
    let written =
        served.ok_or_else(|| Failure::failed(format_args!("there is no format {format}")))?;
    Ok(written.map_err(OutputError)?)
}
