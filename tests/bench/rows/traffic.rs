//! Measures a TCP stream, round trips and new connections between containers on two hosts. It takes both transports, beside a
//! plain VXLAN and Docker's overlay.

use std::{
    io::{self, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Shape, eventually};

use crate::{
    args::{Peer, Size},
    ends::{self, End, NAMES},
    stats::median,
    swarm::Swarm,
    table::Table,
};

pub(super) const IPERF: usize = 5201;
/// With one port for all paths, NAT has to search for source ports that the ended connections of another path do not hold.
const FREE_PORT: usize = 0;
const ROUNDS: usize = 15;
const SECONDS: &str = "1";
const COUNT_FOR: Duration = Duration::from_millis(300);
const SWITCH_TIMEOUT: Duration = Duration::from_secs(60);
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
    let paths = [Some(&hosts), Some(&plain), Some(&untracked), Some(&own), Some(&by_vip), others.as_ref()];
    for (transport, is_encrypted, mtu) in [("encrypted", true, "1390"), ("plain", false, "1450")] {
        lab.shoal("m1", ["cluster", "update", &format!("--encrypted={is_encrypted}")])?.success()?;
        for ends in [&untracked, &own] {
            eventually("the hosts have switched", SWITCH_TIMEOUT, || {
                for end in ends {
                    ensure!(end.run(&lab, &["ip", "link", "show", "eth0"])?.contains(&format!("mtu {mtu}")));
                }
                ends[0].run(&lab, &["ping", "-c1", "-W1", &ends[1].address]).map(drop)
            })?;
        }
        for size in sizes {
            compare(&format!("{transport}: Gbit/s of {} streams", size.count), paths, |ends| {
                rate(&lab, ends, size.count)
            })?;
        }
        compare(&format!("{transport}: round trips per second"), paths, |ends| round_trips(&lab, ends))?;
        compare(&format!("{transport}: new connections per second"), paths, |ends| connects(&lab, ends, FREE_PORT))?;
    }
    lab.down()
}

/// Measures the paths in turns, and prints a table of one row.
fn compare(
    what: &str,
    paths: [Option<&Vec<End>>; 6],
    measure: impl Fn(&[End]) -> anyhow::Result<f64>,
) -> anyhow::Result<()> {
    let table = Table::begin(
        &format!("traffic, {what}; medians of {ROUNDS} rounds, and of their ratios"),
        &[
            "hosts",
            "bare VXLAN",
            "no VIPs",
            "beside",
            "by VIP",
            "Swarm",
            "beside/no VIPs",
            "by VIP/no VIPs",
            "no VIPs/Swarm",
        ],
    );
    let mut rates = paths.map(|_| Vec::new());
    for _ in 0..ROUNDS {
        for (path, rates) in paths.iter().zip(&mut rates) {
            rates.extend(path.map(|ends| measure(ends)).transpose()?);
        }
    }
    let [_, _, untracked, beside_vips, by_vip, swarm] = &rates;
    let ratios = [(beside_vips, untracked), (by_vip, untracked), (untracked, swarm)]
        .map(|(of, to)| median(&Vec::from_iter(of.iter().zip(to).map(|(of, to)| of / to))));
    table.row(&[&rates.each_ref().map(|rates| median(rates))[..], &ratios].concat());
    Ok(())
}

/// Connections per second, one after the other. The server closes each at once.
pub(super) fn connects(lab: &Lab, ends: &[End], port: usize) -> anyhow::Result<f64> {
    let (listener, address) = listen(lab, &ends[1], port)?;
    ends[0].within(lab, || {
        per_second(|| {
            let mut connection = TcpStream::connect(&address)?;
            drop(listener.accept()?);
            connection.read_to_end(&mut Vec::new()).map(drop)
        })
    })
}

/// How often per second one byte goes there and back.
fn round_trips(lab: &Lab, ends: &[End]) -> anyhow::Result<f64> {
    let (listener, address) = listen(lab, &ends[1], FREE_PORT)?;
    ends[0].within(lab, || {
        let (client, (server, _)) = (TcpStream::connect(&address)?, listener.accept()?);
        let pass =
            |mut from: &TcpStream, mut to: &TcpStream| from.write_all(&[0]).and_then(|()| to.read_exact(&mut [0]));
        per_second(|| pass(&client, &server).and_then(|()| pass(&server, &client)))
    })
}

/// Also returns the address for clients, which may be a virtual one.
fn listen(lab: &Lab, server: &End, port: usize) -> anyhow::Result<(TcpListener, String)> {
    let bind = || server.within(lab, || TcpListener::bind(format!("0.0.0.0:{port}")));
    let listener = eventually("iperf3 has ended", LISTEN_TIMEOUT, bind)?;
    let address = format!("{}:{}", server.address, listener.local_addr()?.port());
    Ok((listener, address))
}

/// One thread is both ends of a `step`, so no figure depends on how fast another one wakes.
fn per_second(mut step: impl FnMut() -> io::Result<()>) -> io::Result<f64> {
    let (begun, mut count) = (Instant::now(), 0_u32);
    while begun.elapsed() < COUNT_FOR {
        step()?;
        count += 1;
    }
    Ok(f64::from(count) / begun.elapsed().as_secs_f64())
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
