//! Measures how fast a host answers its containers' questions, beside Docker's resolver and a server that does nothing.

use std::{panic::resume_unwind, thread, time::Duration};

use shoal_tests::{Lab, Shape, eventually};

use crate::{
    args::{Peer, Size},
    ends::{self, End, HOSTS, NAMES},
    questions::{Client, Server, TIMEOUT},
    stats::{median, percentile},
    swarm::Swarm,
    table::Table,
};

const ROUNDS: usize = 3;
const ROUND: Duration = Duration::from_secs(1);
/// Single questions in each round.
const TIMED: usize = 500;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn run(sizes: &[Size], peer: Option<Peer>) -> anyhow::Result<()> {
    let lab = Lab::up(Shape { managers: 1, workers: 2 }, None)?;
    lab.import("page")?;
    lab.shoal("m1", ["network", "create", "-d", "overlay", "blue"])?.success()?;
    let _upstream = upstream(&lab)?;
    let most = sizes.iter().map(|size| size.count).max().unwrap_or(1);
    let own = ends::of_shoal(&lab, "blue", most)?;
    let swarm = (peer == Some(Peer::Swarm)).then(|| Swarm::form(&lab)).transpose()?;
    let other = swarm.map(|swarm| swarm.ends("green", most)).transpose()?.unwrap_or_default();
    let floor = own.iter().map(|end| Server::start(end.bind(&lab, "127.0.0.12:53")?));
    let _floor: Vec<Server> = floor.collect::<anyhow::Result<_>>()?;
    for (kind, name) in [("of a service", &*format!("tasks.{}", NAMES[1])), ("forwarded", "www.example.test")] {
        let table = Table::begin(
            &format!("names, {kind}: answers per second to so many containers of a host; the time of single answers"),
            &["containers", "floor/s", "p99 ms", "Shoal/s", "p99 ms", "Swarm/s", "p99 ms", "ratio"],
        );
        for size in sizes {
            let servers = [(&own, "127.0.0.12:53"), (&own, "127.0.0.11:53"), (&other, "127.0.0.11:53")];
            let mut figures = servers.map(|_| Figures::default());
            for _ in 0..ROUNDS {
                for ((ends, server), figures) in servers.iter().zip(&mut figures) {
                    let client = |end: &End| Client::new(end.bind(&lab, "127.0.0.1:0")?, server.parse()?, name);
                    figures.round(ends.iter().take(size.count).map(client).collect::<anyhow::Result<_>>()?)?;
                }
            }
            let [floor, shoal, swarm] = figures.map(|of| [median(&of.rates), percentile(&of.times, 0.99)]);
            table.row(&[&[size.count as f64], &floor[..], &shoal, &swarm, &[shoal[0] / swarm[0]]].concat());
        }
    }
    lab.down()
}

/// Starts a server on the second host, and makes it the name server of the first.
fn upstream(lab: &Lab) -> anyhow::Result<Server> {
    let host = &ends::of_hosts(lab)?[1];
    let server = Server::start(host.bind(lab, &format!("{}:53", host.address))?)?;
    std::fs::write(lab.dir(HOSTS[0])?.join("resolv.conf"), format!("nameserver {}\n", server.address()?.ip()))?;
    Ok(server)
}

#[derive(Default)]
struct Figures {
    rates: Vec<f64>,
    /// In ms.
    times: Vec<f64>,
}

impl Figures {
    fn round(&mut self, mut clients: Vec<Client>) -> anyhow::Result<()> {
        let Some(first) = clients.first_mut() else { return Ok(()) };
        eventually("the name has an address", ANSWER_TIMEOUT, || first.time())?;
        for _ in 0..TIMED {
            // A lost answer counts with the time that the client has waited.
            self.times.push(first.time().unwrap_or(TIMEOUT.as_secs_f64() * 1e3));
        }
        let rate: anyhow::Result<f64> = thread::scope(|scope| {
            let asking: Vec<_> = clients.iter_mut().map(|client| scope.spawn(|| client.rate(ROUND))).collect();
            asking.into_iter().map(|asking| asking.join().unwrap_or_else(|panicked| resume_unwind(panicked))).sum()
        });
        self.rates.push(rate?);
        Ok(())
    }
}
