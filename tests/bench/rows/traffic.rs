//! Measures one TCP stream between containers on two hosts, beside a plain VXLAN and Docker's overlay.

use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value;
use shoal_tests::{Lab, Shape, eventually};

use crate::{
    args::{Peer, Size},
    ends::{self, End, NAMES},
    stats::median,
    swarm::Swarm,
    table::Table,
};

const ROUNDS: usize = 31;
const SECONDS: &str = "1";
const LISTEN_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn run(sizes: &[Size], peer: Option<Peer>) -> anyhow::Result<()> {
    let lab = Lab::up(Shape { managers: 1, workers: 2 }, None)?;
    lab.import("page")?;
    for network in ["blue", "red"] {
        lab.shoal("m1", ["network", "create", "-d", "overlay", network])?.success()?;
    }
    let untracked = ends::without_vips(&lab, "red")?;
    let own = ends::of_shoal(&lab, "blue", 1)?;
    let vip = own[0].run(&lab, &["dig", "+short", "@127.0.0.11", NAMES[1], "A"])?.trim().to_owned();
    let by_vip = vec![own[0].clone(), End { address: vip, ..own[1].clone() }];
    let swarm = (peer == Some(Peer::Swarm)).then(|| Swarm::form(&lab)).transpose()?;
    let others = swarm.map(|swarm| swarm.ends("green", 1)).transpose()?;
    let (hosts, plain) = (ends::of_hosts(&lab)?, ends::plain(&lab)?);
    let table = Table::begin(
        "traffic: Gbit/s of TCP between two hosts, medians of 31 rounds, and of their ratios",
        &["streams", "hosts", "plain", "no VIPs", "beside", "by VIP", "Swarm", "no VIPs/Swarm", "beside/Swarm"],
    );
    for size in sizes {
        let paths = [Some(&hosts), Some(&plain), Some(&untracked), Some(&own), Some(&by_vip), others.as_ref()];
        let mut rates = paths.map(|_| Vec::new());
        for _ in 0..ROUNDS {
            for (path, rates) in paths.iter().zip(&mut rates) {
                if let Some(ends) = path {
                    rates.push(rate(&lab, ends, size.count)?);
                }
            }
        }
        let [_, _, untracked, beside_vips, _, swarm] = &rates;
        let ratios = [(untracked, swarm), (beside_vips, swarm)]
            .map(|(of, to)| median(&of.iter().zip(to).map(|(of, to)| of / to).collect::<Vec<_>>()));
        table.row(&[&[size.count as f64], &rates.map(|rates| median(&rates))[..], &ratios].concat());
    }
    lab.down()
}

/// In Gbit/s.
pub(super) fn rate(lab: &Lab, ends: &[End], streams: usize) -> anyhow::Result<f64> {
    let [client, server] = ends else { anyhow::bail!("a client and a server are needed, not {ends:?}") };
    server.run(lab, &["iperf3", "--server", "--one-off", "--daemon"])?;
    let streams = streams.to_string();
    let send = ["iperf3", "--client", &server.address, "--time", SECONDS, "--parallel", &streams, "--json"];
    let report = eventually("iperf3 listens", LISTEN_TIMEOUT, || client.run(lab, &send))?;
    let report: Value = serde_json::from_str(&report)?;
    let bits = report.pointer("/end/sum_received/bits_per_second").and_then(Value::as_f64);
    Ok(bits.context("iperf3 reports a rate")? / 1e9)
}
