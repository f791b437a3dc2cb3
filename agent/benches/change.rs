//! The CPU time that a host needs for one change, on an overlay with more and more endpoints on other hosts. Prints a
//! table, and the growth as a power of the number of endpoints. Needs root:
//! `cargo build --release -p shoal-agent --example processes && cargo bench -p shoal-agent --bench change`

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a benchmark")]

#[path = "../tests/fixture/mod.rs"]
mod fixture;

use fixture::{
    Machine, eventually,
    managers::{Authority, Record, THREAD},
    told::{self, ELSEWHERE, NETWORK},
};
use shoal_common::{
    WorkloadId,
    assignment::{Assignment, ServiceAssignment},
    service::EndpointMode,
    task::TaskState,
};
use std::{fs, sync::Arc, time::Duration};
use tokio::time::sleep;

const SIZES: [u64; 5] = [500, 1_000, 2_000, 4_000, 8_000];
/// How many changes of each kind are measured.
const CHANGES: u32 = 20;
const PAUSE: Duration = Duration::from_millis(200);
const HERE: u64 = 1;

/// The CPU time of a process, without the managers' threads.
fn cpu(pid: i32) -> Duration {
    let clock = nix::time::clock_getcpuclockid(nix::unistd::Pid::from_raw(pid)).unwrap();
    let all = Duration::from(clock.now().unwrap());
    let threads = fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten().map(|thread| thread.path());
    let managers = threads.filter(|path| fs::read_to_string(path.join("comm")).is_ok_and(|name| name.trim() == THREAD));
    let nanos = managers
        .filter_map(|path| fs::read_to_string(path.join("schedstat")).ok()?.split(' ').next()?.parse::<u64>().ok());
    all.saturating_sub(Duration::from_nanos(nanos.sum()))
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() {
    println!("endpoints  begins to serve ms  its resolver ms  comes and goes ms  its resolver ms  idle ms/s");
    let mut costs = Vec::new();
    for size in SIZES {
        let ca = Authority::new();
        let machine = Machine::new(&ca);
        let mut first = told::many(&[HERE]);
        first.node.as_mut().unwrap().managers.clear();
        Arc::make_mut(&mut Arc::make_mut(first.tasks.get_mut(&WorkloadId(HERE)).unwrap()).container).args =
            ["sh", "-c", "exec sleep 100000"].map(String::from).to_vec();
        let web = ServiceAssignment {
            is_removed: false,
            resolves_to_self: false,
            owner: None,
            name: "web".parse().unwrap(),
            aliases: vec![],
            mode: EndpointMode::Vip,
            vip4: Some([10, 0, 1, 2].into()),
            vip6: None,
            ports: vec![],
            allowed: Default::default(),
        };
        first.services.insert((NETWORK, told::SERVICE), web);
        (0..size).for_each(|nth| put(&mut first, nth, true));
        let record = Record::new(first);
        let manager = record.serve(ca.credentials(ELSEWHERE)).await;
        let daemon = machine.daemon(manager.addr).await;
        eventually("the task runs", || record.last(HERE) == Some(TaskState::Running)).await;
        sleep(Duration::from_secs(6)).await;
        let (own, resolver) = (nix::unistd::getpid().as_raw(), machine.resolver().as_raw());
        let both = || [cpu(own), cpu(resolver)];
        let since = |before: [Duration; 2]| {
            let now = both();
            [0, 1].map(|of| (now[of] - before[of]).as_secs_f64() * 1e3)
        };

        let before = both();
        sleep(PAUSE * CHANGES).await;
        let idle = since(before);
        let mut spent = Vec::new();
        for toggles in [true, false] {
            let before = both();
            for change in 0..CHANGES {
                record.change(|a| match (toggles, change % 2 == 0) {
                    (true, stops) => put(a, u64::from(change / 2), !stops),
                    (false, true) => put(a, size, true),
                    (false, false) => told::remove_endpoints(a, |id| id == elsewhere(size)),
                });
                sleep(PAUSE).await;
            }
            spent.extend((0..2).map(|of| (since(before)[of] - idle[of]) / f64::from(CHANGES)));
        }
        let idle = idle.iter().sum::<f64>() / (PAUSE * CHANGES).as_secs_f64();
        println!("{size:9}  {:18.2}  {:15.2}  {:17.2}  {:15.2}  {idle:9.2}", spent[0], spent[1], spent[2], spent[3]);
        costs.push((size as f64, spent.iter().sum::<f64>()));
        daemon.stop().await;
    }
    println!("growth as a power of the number of endpoints: {:.2}", power(&costs));
}

/// The task of an endpoint on another host.
fn elsewhere(nth: u64) -> WorkloadId {
    WorkloadId(HERE + 1 + nth)
}

fn put(to: &mut Assignment, nth: u64, serving: bool) {
    let id = elsewhere(nth);
    to.endpoints.entry(NETWORK).or_default().insert(id, told::row(id.0, ELSEWHERE, serving));
}

/// The slope of the line through the points on logarithmic axes (least squares).
fn power(points: &[(f64, f64)]) -> f64 {
    let logs: Vec<(f64, f64)> = points.iter().map(|(x, y)| (x.ln(), y.max(1e-3).ln())).collect();
    let mean = |of: fn(&(f64, f64)) -> f64| logs.iter().map(of).sum::<f64>() / logs.len() as f64;
    let (x, y) = (mean(|p| p.0), mean(|p| p.1));
    logs.iter().map(|p| (p.0 - x) * (p.1 - y)).sum::<f64>() / logs.iter().map(|p| (p.0 - x).powi(2)).sum::<f64>()
}
