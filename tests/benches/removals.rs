//! Measures how long the hosts of a lab resolve an address that was removed.
//!
//! `cargo build --release -p shoal && cargo bench -p shoal-tests --bench removals [-- OTHER]` as root. `OTHER` is the
//! path of another build of `shoal`. Then the two take turns.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "in a bench a panic is the report")]

use serde::Deserialize;
use shoal_tests::{Lab, Shape, built};
use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Write},
    net::{Ipv4Addr, UdpSocket},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Receiver},
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

const ROUNDS: usize = 5;
const REMOVALS_A_ROUND: usize = 40;
/// Time between two queries to each host's resolver while addresses are removed.
const ASK_EVERY: Duration = Duration::from_millis(1);

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Task {
    #[serde(rename = "ID")]
    id: String,
    node: String,
}

fn main() {
    let args: Vec<String> = std::env::args().collect();
    if let [_, verb, name] = args.as_slice()
        && verb == "probe"
    {
        return probe(name);
    }
    // Cargo adds `--bench`.
    let other = args.iter().skip(1).find(|arg| !arg.starts_with('-')).map(PathBuf::from);
    let mut builds: Vec<(PathBuf, Times)> =
        [built().unwrap()].into_iter().chain(other).map(|shoal| (shoal, Times::default())).collect();
    for _ in 0..ROUNDS {
        builds.iter_mut().for_each(|(shoal, times)| round(shoal, times));
    }
    println!(
        "\n{} removals, 5 hosts: until no host answers with the removed address, in ms",
        ROUNDS * REMOVALS_A_ROUND
    );
    for (shoal, times) in &mut builds {
        println!("{:<52} {:>8} {:>8} {:>8}", shoal.display(), "p50", "p99", "max");
        row("  from calling `shoal service scale`", &mut times.from_call);
        row("  from its end", &mut times.from_reply);
    }
}

/// In microseconds.
#[derive(Default)]
struct Times {
    from_call: Vec<u64>,
    from_reply: Vec<u64>,
}

fn round(shoal: &Path, times: &mut Times) {
    let lab = Lab::up_of(shoal, Shape { managers: 3, workers: 2 }).unwrap();
    lab.import("page").unwrap();
    let create = ["network", "create", "-d", "overlay", "--subnet", "10.9.0.0/16", "blue"];
    lab.shoal("m1", create).unwrap().success().unwrap();
    removals(&lab, times);
    lab.down().unwrap();
}

/// Measures the time from `service scale` until no host resolves the removed address any more.
fn removals(lab: &Lab, times: &mut Times) {
    for (name, mode) in [("client", "global"), ("web", "replicated")] {
        // `Lab::shoal` would add a flag that older builds refuse.
        let create =
            ["shoal", "service", "create", "--name", name, "--mode", mode, "--network", "blue", "page", "idle"];
        lab.exec("m1", create).unwrap().success().unwrap();
    }
    let clients = lab.shoal("m1", ["service", "ps", "client", "--format", "json"]).unwrap().json::<Task>().unwrap();
    let probes: Vec<Probe> = clients.iter().map(|t| Probe::start(lab, t)).collect();
    assert_eq!(probes.len(), 5);

    let mut size = REMOVALS_A_ROUND + 1;
    lab.shoal("m1", ["service", "scale", &format!("web={size}")]).unwrap().success().unwrap();
    for probe in &probes {
        probe.wait_for(size);
    }
    while size > 1 {
        size -= 1;
        let call = now_us();
        lab.shoal("m1", ["service", "scale", "--detach", &format!("web={size}")]).unwrap().success().unwrap();
        let reply = now_us();
        let gone = probes.iter().map(|p| p.wait_for(size)).max().unwrap();
        times.from_call.push(gone.saturating_sub(call));
        times.from_reply.push(gone.saturating_sub(reply));
    }
}

fn row(what: &str, times: &mut [u64]) {
    times.sort_unstable();
    let ms = |n: usize| times[n.min(times.len() - 1)] as f64 / 1e3;
    println!(
        "{what:<52} {:>8.1} {:>8.1} {:>8.1}",
        ms(times.len() / 2),
        ms(times.len() * 99 / 100),
        ms(times.len() - 1)
    );
}

/// A process in a container's network that keeps resolving `tasks.web`, and reports when the answer changes.
struct Probe {
    child: Child,
    sizes: Receiver<(u64, usize)>,
}

impl Probe {
    fn start(lab: &Lab, client: &Task) -> Self {
        let pid = lab.first_process(&client.node, &client.id).unwrap();
        let mut child = Command::new("nsenter")
            .args(["-t", &pid.to_string(), "-n", "--"])
            .arg(std::env::current_exe().unwrap())
            .args(["probe", "tasks.web"])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (tx, sizes) = mpsc::sync_channel(4096);
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                let (at, size) = line.split_once(' ').unwrap();
                if tx.send((at.parse().unwrap(), size.parse().unwrap())).is_err() {
                    return;
                }
            }
        });
        Self { child, sizes }
    }

    /// The time at which the answer had this many addresses.
    fn wait_for(&self, size: usize) -> u64 {
        loop {
            let (at, now) = self.sizes.recv_timeout(Duration::from_secs(60)).unwrap();
            if now == size {
                return at;
            }
        }
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn probe(name: &str) {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
    socket.connect("127.0.0.11:53").unwrap();
    let mut last = BTreeMap::new();
    let mut buffer = [0; 4096];
    for id in (0..=u16::MAX).cycle() {
        socket.send(&query(id, name)).unwrap();
        let Ok(length) = socket.recv(&mut buffer) else { continue };
        let Some(found) = addresses(&buffer[..length], id) else { continue };
        if found != last {
            let mut out = std::io::stdout().lock();
            if writeln!(out, "{} {}", now_us(), found.len()).and_then(|()| out.flush()).is_err() {
                return;
            }
            last = found;
        }
        thread::sleep(ASK_EVERY);
    }
}

/// A DNS query for A records, with EDNS(0) for long answers (RFC 1035 §4, RFC 6891).
fn query(id: u16, name: &str) -> Vec<u8> {
    let mut q = id.to_be_bytes().to_vec();
    q.extend([1, 0, 0, 1, 0, 0, 0, 0, 0, 1]);
    for label in name.split('.') {
        q.push(u8::try_from(label.len()).unwrap());
        q.extend(label.bytes());
    }
    q.extend([0, 0, 1, 0, 1]);
    q.extend([0, 0, 41, 16, 0, 0, 0, 0, 0, 0, 0]);
    q
}

/// The A records in the answer to this query.
fn addresses(answer: &[u8], id: u16) -> Option<BTreeMap<Ipv4Addr, ()>> {
    let u16_at = |at: usize| Some(u16::from_be_bytes([*answer.get(at)?, *answer.get(at + 1)?]));
    if u16_at(0)? != id || answer.get(2)? & 2 != 0 {
        return None;
    }
    let mut at = name_end(answer, 12)? + 4;
    let mut found = BTreeMap::new();
    for _ in 0..u16_at(6)? {
        at = name_end(answer, at)?;
        let (kind, length) = (u16_at(at)?, usize::from(u16_at(at + 8)?));
        at += 10;
        if kind == 1 {
            let octets: [u8; 4] = answer.get(at..at + 4)?.try_into().ok()?;
            found.insert(octets.into(), ());
        }
        at += length;
    }
    Some(found)
}

fn name_end(answer: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match *answer.get(at)? {
            0 => return Some(at + 1),
            pointer if pointer >= 0xc0 => return Some(at + 2),
            label => at += 1 + usize::from(label),
        }
    }
}

fn now_us() -> u64 {
    u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros()).unwrap()
}
