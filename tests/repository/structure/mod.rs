//! The structure of the source tree: what modules import, and which suites plain `cargo test`
//! omits.

mod architecture;
mod skipped;
