//! Runs `README.md` from its second block on. The first is that of the tutorial.

use anyhow::{Context as _, ensure};
use shoal_tests::in_lab;
use std::fs;

use super::{
    Guide, SHAPE,
    tutorial::{PRELUDE, configure_buildah, start_ca},
};

const DOCKERFILE: &str =
    "FROM scratch\nCOPY busybox index.html /\nCMD [\"/busybox\", \"httpd\", \"-f\", \"-p\", \"8000\"]\n";
const FIREWALL: &str = "table inet mine { chain in { type filter hook input priority 0; udp dport 4789 drop; }; }";

#[test]
fn a_project_is_up_with_https_and_a_trace_ends_at_a_firewall() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        let mut guide = Guide::open(lab, "../../README")?;
        configure_buildah(&lab.dir("m1")?)?;
        start_ca(&guide)?;
        fs::write(guide.dir.join("Dockerfile"), DOCKERFILE)?;
        guide.sh("m1", "cp $(command -v busybox) .; echo shop >index.html")?.success()?;
        lab.import_with("redis:7", &[r#"CMD ["idle"]"#])?;

        ensure!(guide.blocks.pop_front().is_some_and(|block| block.starts_with("shoal cluster create")));
        ensure!(guide.next("m1", PRELUDE)?.contains("https://shop.example.com"));
        ensure!(guide.sh("m1", &format!("{PRELUDE}; curl -sSf https://shop.example.com"))?.success()? == "shop\n");

        let hosts = lab.shoal("m1", ["stack", "ps", "shop", "--format", "{{.Name}} {{.Node}}"])?.success()?;
        let tasks = Vec::from_iter(hosts.lines().filter_map(|line| line.split_once(' ')));
        let (_, far) = tasks.iter().find(|(name, _)| *name == "shop_cache.1").context("the cache")?;
        let (client, _) = tasks.iter().find(|(_, host)| host != far).context("a task on the other host")?;
        lab.exec(far, ["nft", FIREWALL])?.success()?;
        let trace = guide.blocks.pop_front().context("the trace")?.replace("shop_web.1", client);
        guide.sh("m1", &format!("(\n{trace}) || [ $? = 10 ]"))?.success()?;
        guide.end()
    })
}
