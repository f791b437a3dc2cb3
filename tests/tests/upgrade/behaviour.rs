//! Projects that lean on defaults behave as they did with the last release. See [`shoal_tests::release::behaviour`].
//! `tests/scripts/behaviour.sh` also checks that after an upgrade.

use shoal_tests::{built, release::behaviour};

#[test]
fn in_a_new_cluster_projects_behave_as_with_the_last_release() -> anyhow::Result<()> {
    behaviour::judge(&built()?, None)
}
