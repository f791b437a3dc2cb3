//! What one more replica on an overlay costs a manager that serves every host: `cargo bench -p shoal-control --bench
//! change`.
//! Measured from the command until the replica runs. Prints times; asserts only what must hold on every machine.

#![allow(clippy::unwrap_used, clippy::print_stdout)]
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "a bench reads the clock")]

#[path = "../tests/decide/lab.rs"]
mod lab;

use lab::Lab;
use shoal_common::{NodeId, ServiceId, assignment::MapDelta};
use shoal_state::{Command, State, View, view, view_after};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

fn main() {
    println!("hosts  endpoints  entries  decide ms  apply ms  streams ms  streams rebuilt  rows sent");
    for (hosts, endpoints) in [(100, 500), (100, 1_000), (100, 2_000), (100, 4_000), (400, 2_000), (1_000, 5_000)] {
        let mut rows: Vec<Cost> = one_more(hosts, endpoints);
        rows.sort_by_key(|cost| cost.decide + cost.streams);
        let Cost { entries, decide, apply, streams, rebuilt, sent } = rows[rows.len() / 2];
        let ms = |time: Duration| time.as_secs_f64() * 1e3;
        println!(
            "{hosts:5}  {endpoints:9}  {entries:7}  {:9.2}  {:8.2}  {:10.2}  {rebuilt:15}  {sent:9}",
            ms(decide),
            ms(apply),
            ms(streams)
        );
    }
}

#[derive(Clone, Copy, Default)]
struct Cost {
    entries: u32,
    decide: Duration,
    apply: Duration,
    streams: Duration,
    rebuilt: u32,
    sent: usize,
}

/// What the streams of all hosts sent last, and the state that they last saw.
struct Streams {
    sent: BTreeMap<NodeId, View>,
    seen: State,
}

/// Adds one replica, nine times.
fn one_more(hosts: u64, endpoints: u32) -> Vec<Cost> {
    let mut lab = Lab::new(hosts);
    let network = lab.network("net", "10.0.0.0/16");
    let web = lab.create("web", endpoints, |spec| spec.networks = vec![network]);
    lab.settle();
    let sent = lab.state.nodes.keys().map(|node| (*node, view(&lab.state, *node).unwrap())).collect();
    let mut streams = Streams { sent, seen: lab.state.clone() };
    (1..10).map(|more| scale(&mut lab, &mut streams, web, endpoints + more)).collect()
}

fn scale(lab: &mut Lab, streams: &mut Streams, service: ServiceId, replicas: u32) -> Cost {
    let mut cost = Cost::default();
    let begin = Instant::now();
    lab.scale(service, replicas);
    cost.apply += begin.elapsed();
    serve(&lab.state, streams, &mut cost);
    loop {
        let begin = Instant::now();
        let commands = lab.survey.get_mut().decide(&lab.state, lab.now).commands;
        cost.decide += begin.elapsed();
        let led = !commands.is_empty();
        for command in commands {
            propose(lab, command, streams, &mut cost);
        }
        let begin = Instant::now();
        let acted = lab.agents();
        if acted {
            cost.entries += 1;
            cost.apply += begin.elapsed();
            serve(&lab.state, streams, &mut cost);
        }
        if !led && !acted {
            assert_eq!(lab.running(service).len(), replicas as usize);
            return cost;
        }
    }
}

fn propose(lab: &mut Lab, command: Command, streams: &mut Streams, cost: &mut Cost) {
    let begin = Instant::now();
    lab.propose(command).unwrap();
    cost.apply += begin.elapsed();
    cost.entries += 1;
    serve(&lab.state, streams, cost);
}

/// Like a manager after each entry, without the encoding, which is shared by all streams.
fn serve(state: &State, streams: &mut Streams, cost: &mut Cost) {
    let begin = Instant::now();
    let touched = state.touched_since(&streams.seen);
    for node in touched.unwrap_or_else(|| state.nodes.keys().copied().collect()) {
        let now = view_after(state, node, &streams.sent[&node]).unwrap();
        let before = streams.sent.insert(node, now.clone()).unwrap();
        let delta = now.rest_changed(&before);
        cost.rebuilt += 1;
        cost.sent += delta.tasks.upsert.len();
        for (_, old, new) in now.networks_changed(&before) {
            cost.sent += MapDelta::between_shared(&old, &new).upsert.len();
        }
    }
    streams.seen = state.clone();
    cost.streams += begin.elapsed();
}
