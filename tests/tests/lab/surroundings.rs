//! What a process sees in a container, judged by the recorded answers of Docker. The probe and its cases are in
//! `tests/testdata/surroundings`, and `tests/scripts/surroundings.sh --record` records the answers again.

use shoal_tests::{Shape, in_lab_without_cluster};
use std::path::Path;

#[test]
fn a_process_sees_what_it_sees_under_docker_except_as_the_manual_lists() -> anyhow::Result<()> {
    in_lab_without_cluster(Shape { managers: 1, workers: 0 }, |lab| {
        let compare = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/surroundings/compare.sh");
        let cgroup = format!("/shoal/{}/m1", lab.name());
        // The script starts a daemon of its own, in surroundings that are the same on every machine.
        lab.lab(["stop", "m1"])?.success()?;
        lab.exec("m1", [compare, lab.dir("m1")?.join("surroundings"), cgroup.into()])?.success()?;
        Ok(())
    })
}
