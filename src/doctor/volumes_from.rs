//! Reports the containers that the Docker guides of 0.6 and 0.7 have left with a bad
//! `--volumes-from`.

use super::finding::Check;
use crate::alertmanager::container::Inspected;
use crate::cause::Cause;
use crate::container::engine::volumes_from::{self, BadReference, GUIDE};
use crate::container::engine::{Absent, Docker};

/// Returns a finding for a container with a bad reference. Its fix keeps the storage.
pub(super) fn check(container: &Inspected, docker: &Docker<'_>) -> Result<Option<Check>, Absent> {
    let details = &container.details;
    let Some(reference) = BadReference::of(details, docker)? else { return Ok(None) };
    let message = reference.describe(details.name());
    let finding = match reference {
        BadReference::Itself => Check::failed_here(Cause::VolumesFrom, &message),
        BadReference::Deleted => Check::warning(Cause::VolumesFrom, &message),
    };

    let mut fix =
        "on one machine at a time, two minutes apart, remove it without its volumes, and create it again without \
        --volumes-from."
            .to_owned();
    let options = volumes_from::replacement(details);
    if !options.is_empty() {
        fix += &format!(" These options keep its storage:\n    {}", options.join(" \\\n    "));
    }
    Ok(Some(finding.with_fix(format!("{fix}\nThe steps are under {GUIDE}"))))
}

/// Returns a failure for each container that would explain why Docker does not answer.
pub(super) fn check_stored() -> Vec<Check> {
    let failure = |name: String| {
        let fix = format!("if Docker's log ends with \"Loading containers: start\", see {GUIDE}");
        Check::failed_here(Cause::VolumesFrom, &BadReference::Itself.describe(&name)).with_fix(fix)
    };
    volumes_from::stored_self_references().into_iter().map(failure).collect()
}
