//! Measures what a policy and the routing mesh cost, beside the open overlay.

use std::time::Duration;

use anyhow::ensure;
use shoal_tests::{Lab, Shape, eventually};

use super::traffic::{IPERF, connects, rate};
use crate::{
    args::Size,
    ends::{self, End, NAMES},
    stats::median,
    table::Table,
};

const ROUNDS: usize = 15;
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The floor of the mesh: the first host translates one more address of its own into a plain VXLAN. `$0` is that address, `$1` the
/// server.
const PLAIN_MESH: &str = r#"ip address add $0/32 dev eth0
ip address add 10.77.0.3/24 dev hand
nft "table ip hand {
  chain pre { type nat hook prerouting priority -110; ip daddr $0 dnat to $1; }
  chain post { type nat hook postrouting priority 90; ip daddr $1 masquerade; }
}""#;
const PLAIN_INGRESS: &str = "172.31.0.250";

pub(super) fn run(sizes: &[Size]) -> anyhow::Result<()> {
    let lab = Lab::up(Shape { managers: 1, workers: 2 }, None)?;
    let shoal = |line: &str| lab.shoal("m1", line.split(' '))?.success();
    lab.import("page")?;
    shoal("network create -d overlay blue")?;
    let overlay = ends::of_shoal(&lab, "blue", 1)?;
    let [client, server] = NAMES;
    shoal(&format!("service update -d --publish-add {IPERF}:{IPERF} {server}"))?;
    // From the manager, through the host of the client.
    let outside = End { host: "m1", netns: "/proc/self/ns/net".to_owned(), address: String::new() };
    let mesh = [outside.clone(), End { address: ends::address(&lab, overlay[0].host)?, ..overlay[1].clone() }];
    let plain = ends::plain(&lab)?;
    lab.exec(plain[0].host, ["sh", "-ec", PLAIN_MESH, PLAIN_INGRESS, &plain[1].address])?.success()?;
    let floor = [outside, End { address: PLAIN_INGRESS.to_owned(), ..plain[1].clone() }];
    let table = Table::begin(
        "front: Gbit/s of one TCP stream, and new connections per second; medians of 15 rounds, and of their ratios",
        &["rules", "open", "connects", "mesh/open", "floor/open", "enforce/open", "its connects"],
    );
    for size in sizes {
        let rules: Vec<_> = (IPERF..IPERF + size.count).map(|port| format!("--allow-from {client}:{port}")).collect();
        shoal(&format!("service update -d {} {server}", rules.join(" ")))?;
        let mut columns: [Vec<f64>; 6] = Default::default();
        for _ in 0..ROUNDS {
            let under = |policy: &str| {
                shoal(&format!("network update --policy {policy} blue"))?;
                applies(&lab, &overlay, policy == "enforce")?;
                anyhow::Ok((rate(&lab, &overlay, 1)?, connects(&lab, &overlay, IPERF)?))
            };
            let (enforced, open) = (under("enforce")?, under("open")?);
            let (mesh, floor) = (rate(&lab, &mesh, 1)?, rate(&lab, &floor, 1)?);
            let round = [open.0, open.1, mesh / open.0, floor / open.0, enforced.0 / open.0, enforced.1 / open.1];
            columns.iter_mut().zip(round).for_each(|(column, figure)| column.push(figure));
        }
        table.row(&[&[size.count as f64], &columns.map(|column| median(&column))[..]].concat());
    }
    lab.down()
}

fn applies(lab: &Lab, ends: &[End], is_enforced: bool) -> anyhow::Result<()> {
    let tables = "for sandbox in /run/shoal/netns/net-*; do nsenter --net=$sandbox nft list tables; done";
    eventually("the hosts have the policy", APPLY_TIMEOUT, || {
        for end in ends {
            ensure!(lab.exec(end.host, ["sh", "-c", tables])?.success()?.contains("shoal_policy") == is_enforced);
        }
        Ok(())
    })
}
