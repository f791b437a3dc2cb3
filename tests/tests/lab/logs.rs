//! The output of tasks that have ended.

use anyhow::ensure;
use shoal_tests::{eventually, in_lab};
use std::fs;

use super::drain::{IMAGE, SETTLE_TIMEOUT, SHAPE, shoal};

#[test]
fn the_output_of_a_slot_outlasts_its_tasks_and_goes_with_its_service() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        lab.import(IMAGE)?;
        let create = |word: &str| {
            let line = format!(
                "service create -d --no-resolve-image --name web --constraint node.hostname==w1 -e WORD={word} {IMAGE} sh -c"
            );
            lab.shoal("m1", line.split(' ').chain(["echo $WORD; exec idle"]))?.success()
        };
        let shows = |args: &str, expected: &str| {
            eventually("the log has these lines", SETTLE_TIMEOUT, || {
                let log = shoal(lab, &format!("service logs --raw {args}"))?.success()?;
                ensure!(log == expected, "{args}: {log:?}");
                Ok(())
            })
        };
        let are_empty = |dir: &str| {
            eventually("the files are gone", SETTLE_TIMEOUT, || {
                for host in ["m1", "w1"] {
                    ensure!(fs::read_dir(lab.data(host)?.join(dir))?.count() == 0, "{dir} of {host}");
                }
                Ok(())
            })
        };
        create("one")?;
        shows("web", "one\n")?;
        let moved = "--constraint-rm node.hostname==w1 --constraint-add node.hostname==m1";
        shoal(lab, &format!("service update -d --no-resolve-image --env-add WORD=two {moved} web"))?.success()?;
        shows("web", "one\ntwo\n")?;
        shoal(lab, "service scale -d web=0")?.success()?;
        are_empty("containers")?;
        lab.lab(["power-off", "w1"])?.success()?;
        lab.lab(["start", "w1"])?.success()?;
        shows("web", "one\ntwo\n")?;
        shows("--tail 1 web.1", "two\n")?;

        shoal(lab, "service rm web")?.success()?;
        create("three")?;
        shows("web", "three\n")?;
        are_empty("logs")
    })
}
