//! Single-word names with small C libraries: busybox uses what follows the first dot of its host name as the search
//! domain. With the host name `web.1`, a task would look up `db.1` instead of `db`.

use anyhow::ensure;
use shoal_tests::{Shape, eventually, in_lab};
use std::time::Duration;

const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);

#[test]
fn busybox_finds_a_neighbour_by_its_bare_name() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        let said = |args: &[&str]| lab.shoal("m1", args)?.success();
        said(&["network", "create", "-d", "overlay", "--attachable", "blue"])?;
        said(&["service", "create", "--name", "db", "--network", "blue", "page", "idle"])?;
        let vip = "{{range .Endpoint.VirtualIPs}}{{.Addr}}{{end}}";
        let vip = said(&["service", "inspect", "--format", vip, "db"])?;
        let vip = vip.trim().split('/').next().unwrap_or_default();
        ensure!(!vip.is_empty(), "db has no address");

        let asks = ["sh", "-c", "nslookup db; exec idle"];
        said(&[&["service", "create", "--name", "web", "--network", "blue", "page"], &asks[..]].concat())?;
        eventually("a task has its answer", SETTLE_TIMEOUT, || {
            let heard = said(&["service", "logs", "web"])?;
            ensure!(heard.contains(vip), "{heard}");
            Ok(())
        })?;
        let heard = said(&["run", "--rm", "--network", "blue", "page", "nslookup", "db"])?;
        ensure!(heard.contains(vip), "{heard}");
        Ok(())
    })
}
