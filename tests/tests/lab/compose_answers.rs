//! `shoal compose` on three hosts, judged by the recorded answers of Docker Compose. The project and its steps are in
//! `tests/testdata/compose`, and `tests/scripts/compose-answers.sh` records the answers again.

use anyhow::ensure;
use shoal_tests::{Shape, eventually, in_lab};
use std::{fs, path::Path, time::Duration};

const STEPS_TIMEOUT: Duration = Duration::from_secs(400);

#[test]
fn a_project_differs_from_compose_only_as_the_manual_lists() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/compose");
        for host in lab.hosts() {
            lab.exec(host, [data.join("image.sh"), "shoal".into()])?.success()?;
        }
        // On a busy machine, the steps take longer than one command of a lab may.
        let (dir, start) = (lab.dir("m1")?, r#"{ "$0" "$1/compose"; echo "status $?"; } >"$1/said" 2>&1 </dev/null &"#);
        lab.exec("m1", ["sh".into(), "-c".into(), start.into(), data.join("compare.sh"), dir.clone()])?.success()?;
        let said = eventually("the steps end", STEPS_TIMEOUT, || {
            let said = fs::read_to_string(dir.join("said"))?;
            ensure!(said.contains("\nstatus "), "{said}");
            Ok(said)
        })?;
        ensure!(said.contains("\nstatus 0"), "{said}");
        Ok(())
    })
}
