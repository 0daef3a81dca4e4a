//! `hushwire hand-over-gossip`: the launcher's child that exchanges Alertmanager's state with the
//! pods that lack hushwire, or have another cluster label.

use clap::{Args, ValueEnum};

use super::Failure;
use crate::cli::output::Output;
use crate::launcher::handover::exchange;
use crate::launcher::handover::plan::Plan;

/// Exchange the state with the other pods of a StatefulSet; the launcher runs this
#[derive(Debug, Args)]
pub(crate) struct HandOverArgs {
    #[arg(value_parser = |text: &str| serde_json::from_str::<Plan>(text))]
    plan: Plan,
    direction: Direction,
    /// Do not log again that the API is not open
    #[arg(long)]
    quiet: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Direction {
    Take,
    Give,
}

pub(super) fn run(arguments: &HandOverArgs, out: &mut Output) -> Result<(), Failure> {
    // The binary is run as /proc/self/exe, so `ps` would show the name `exe`.
    let _ = rustix::thread::set_name(c"hushwire");
    // If the container runs out of memory, the kernel should kill this process, not Alertmanager.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");

    let result = match arguments.direction {
        Direction::Take => exchange::take(&arguments.plan),
        Direction::Give => exchange::give(&arguments.plan, || {
            // If this fails, the launcher has stopped waiting.
            let _ = out.write_all(b"\n").and_then(|()| out.flush());
        }),
    };
    result.or_else(|reason| if arguments.quiet { Ok(()) } else { Err(Failure::failed(reason)) })
}
