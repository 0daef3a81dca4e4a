//! The paths of the pages that messages cite, on a machine with the package and in a clone.
//!
//! tests/repository/guides/citations.rs checks that each page is installed, and has the cited
//! headings.

use std::fmt;

pub(crate) const DOCKER_PAGE: Page = Page("docker.md");
pub(crate) const KUBERNETES_OPERATIONS_PAGE: Page = Page("kubernetes/operations.md");
pub(crate) const KUBERNETES_SETUPS_PAGE: Page = Page("kubernetes/setups.md");
pub(crate) const MIGRATION_PAGE: Page = Page("migration.md");
pub(crate) const NETWORK_PAGE: Page = Page("network.md");
pub(crate) const OPERATIONS_PAGE: Page = Page("operations.md");
pub(crate) const RUN_PAGE: Page = Page("run.md");
pub(crate) const SETUP_PAGE: Page = Page("setup.md");
pub(crate) const TROUBLESHOOTING_PAGE: Page = Page("troubleshooting.md");

/// A page of the manual.
///
/// `{}` formats its installed path. `{:#}` formats its path in a clone, for deployments that have
/// no package.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Page(&'static str);

impl fmt::Display for Page {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parent = if f.alternate() { "config" } else { "/usr/share/doc/hushwire" };
        write!(f, "{parent}/docs/{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_has_an_installed_path_and_one_in_a_clone() {
        assert_eq!(format!("{NETWORK_PAGE}"), "/usr/share/doc/hushwire/docs/network.md");
        assert_eq!(format!("{NETWORK_PAGE:#}"), "config/docs/network.md");
    }
}
