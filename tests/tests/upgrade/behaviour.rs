//! Projects that lean on defaults behave as they did with each release. See [`shoal_tests::release::behaviour`].
//! `tests/scripts/behaviour.sh` also checks that after an upgrade.

use shoal_tests::{built, release::behaviour};

#[test]
fn the_manual_lists_each_case_in_which_releases_differ() -> anyhow::Result<()> {
    behaviour::promise().map(drop)
}

#[test]
fn in_a_new_cluster_projects_differ_from_the_releases_only_as_the_manual_lists() -> anyhow::Result<()> {
    behaviour::judge(&built()?, None)
}
