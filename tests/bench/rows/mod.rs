//! The rows: each measures one thing.

mod agents;
mod api;
mod beside;
mod burn;
mod diagnosis;
mod failover;
mod front;
mod global;
mod guests;
mod names;
mod overlay;
mod release;
mod replicas;
mod scale;
mod small;
mod stack;
mod tasks;
mod together;
mod traffic;
mod writes;

use std::time::Duration;

use crate::{
    args::{Peer, Size},
    stats::exponent,
    table::short,
};

#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) name: &'static str,
    what: &'static str,
    /// The default sizes.
    pub(crate) sizes: &'static str,
    pub(crate) run: fn(&[Size], Option<Peer>) -> anyhow::Result<()>,
}

pub(crate) const ROWS: &[Row] = &[
    Row {
        name: "agents",
        what: "hosts join, stay connected and have nothing to do",
        sizes: "50,100,200",
        run: |sizes, _| agents::run(sizes),
    },
    Row {
        name: "tasks",
        what: "HOSTSxTASKS: a service without a network is created and removed",
        sizes: "100x1000",
        run: |sizes, _| tasks::run(sizes),
    },
    Row {
        name: "overlay",
        what: "HOSTSxENDPOINTS: a service on one overlay is created, grows by one at a time, and is removed",
        sizes: "25,50,100,200",
        run: |sizes, _| overlay::run(sizes),
    },
    Row {
        name: "scale",
        what: "HOSTSxTASKS: a small service is scaled beside a large one",
        sizes: "100x5000",
        run: |sizes, _| scale::run(sizes),
    },
    Row {
        name: "together",
        what: "HOSTSxTASKS: many tasks are created, two per host on one overlay, while a small service is scaled",
        sizes: "100x5000",
        run: |sizes, _| together::run(sizes),
    },
    Row {
        name: "global",
        what: "HOSTS: a global service with a published port is created",
        sizes: "500",
        run: |sizes, _| global::run(sizes),
    },
    Row {
        name: "failover",
        what: "HOSTSxTASKS: the leader is killed",
        sizes: "200",
        run: |sizes, _| failover::run(sizes, false),
    },
    Row {
        name: "starved",
        what: "HOSTSxPERCENT: the leader is killed, and each other manager has only that share of a core",
        sizes: "600x10",
        run: |sizes, _| failover::run(sizes, true),
    },
    Row {
        name: "churn",
        what: "SERVICESxROUNDS: the memory of each daemon after a stack is deployed and removed so often, and twice as often",
        sizes: "60x1000",
        run: |sizes, _| stack::churn(sizes),
    },
    Row {
        name: "burn",
        what: "HOSTSxENDPOINTS: other programs take every core for 30 s while an overlay changes each second",
        sizes: "100",
        run: |sizes, _| burn::run(sizes),
    },
    Row {
        name: "replicas",
        what: "REPLICAS: a service of real containers on five lab hosts; with --peer swarm beside Docker Swarm",
        sizes: "100",
        run: replicas::run,
    },
    Row {
        name: "release",
        what: "REPLICAS: a rolling update with the default health check; with --peer swarm beside Docker Swarm",
        sizes: "3",
        run: release::run,
    },
    Row {
        name: "small",
        what: "TASKS: memory and CPU of three lab hosts at rest, and their memory during and after a burst of containers",
        sizes: "300",
        run: |sizes, _| small::run(sizes),
    },
    Row {
        name: "stack",
        what: "SERVICESxTASKS: a stack file is deployed on five lab hosts; with --peer swarm beside Docker Swarm",
        sizes: "30x100",
        run: stack::run,
    },
    Row {
        name: "api",
        what: "SERVICESxTASKS that wait for a host are read by Docker's command; with --peer swarm beside Docker Swarm",
        sizes: "10x100,1000x10000",
        run: api::run,
    },
    Row {
        name: "diagnosis",
        what: "HOSTSxTASKS: doctor, a scrape of a manager, and the first picture of the page",
        sizes: "5000x100000",
        run: |sizes, _| diagnosis::run(sizes),
    },
    Row {
        name: "traffic",
        what: "STREAMS of TCP between containers on two lab hosts; with --peer swarm beside Docker's overlay",
        sizes: "1,4",
        run: traffic::run,
    },
    Row {
        name: "front",
        what: "RULES: an overlay that enforces so many, and a published port through another host, beside the open overlay",
        sizes: "1000",
        run: |sizes, _| front::run(sizes),
    },
    Row {
        name: "names",
        what: "CONTAINERS of one host that ask for own and forwarded names; with --peer swarm beside Docker's resolver",
        sizes: "1,16",
        run: names::run,
    },
    Row {
        name: "guests",
        what: "CONTAINERS of another runtime are connected by CNI, beside the plugins bridge and host-local",
        sizes: "50",
        run: |sizes, _| guests::run(sizes),
    },
    Row {
        name: "writes",
        what: "CLIENTS: each writes again as soon as it has its answer; with --peer etcd beside etcd",
        sizes: "1,16,64,256",
        run: writes::run,
    },
];

/// How long to measure the managers at rest. The cost of a change is what exceeds that.
const REST: Duration = Duration::from_secs(3);

pub(crate) fn list() {
    println!("usage: tests/scripts/bench.sh ROW[=SIZE,…]… [--peer etcd|swarm] [--against PROGRAM [--rounds N]]\n");
    for row in ROWS {
        println!("{:<10} {}\n{:<10} sizes: {}", row.name, row.what, "", row.sizes);
    }
}

/// Prints for each column how it grows with the number of hosts, as a power of it, if there were enough sizes.
fn print_growth(hosts: &[f64], columns: &[(&str, Vec<f64>)]) {
    let grown = columns.iter().filter_map(|(name, values)| {
        let power = exponent(hosts.iter().copied().zip(values.iter().copied()))?;
        Some(format!("{name} {}", short(power)))
    });
    let grown: Vec<String> = grown.collect();
    if !grown.is_empty() {
        println!("growth as a power of the number of hosts: {}", grown.join(", "));
    }
}
