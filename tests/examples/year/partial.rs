//! Failures that are milder than a power cut, and must not keep clients waiting for longer than one. Each has a new lab with the
//! default timers, and clients that ask from before the fault until they have been answered steadily.

use parking_lot::{Mutex, MutexGuard};
use std::{
    fs::File,
    io::{Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    os::fd::AsFd as _,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use shoal_tests::{Lab, Shape, eventually};

use crate::{
    lasting::{drop_input, give_disk, own_tasks, sh},
    services::{HOSTS, Host, MANAGERS, address},
};

/// How long a client waits for a connection, and then for the answer.
const TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST_PAUSE: Duration = Duration::from_millis(100);
/// Clients count as answered again when no request has failed for this long.
const STEADY: Duration = Duration::from_secs(10);
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a container delays the shutdown of its host, and how much of that time a stateless replica may need to move.
const SLOW_STOP: Duration = Duration::from_secs(12);
const MOVE_BOUND: Duration = Duration::from_secs(6);
/// How long clients may fail after each fault. A host acts alone after 10 s, and a restart is delayed by 5 s.
const BOOT_BOUND: Duration = Duration::from_secs(30);
const DISK_BOUND: Duration = Duration::from_secs(60);
const PATH_BOUND: Duration = Duration::from_secs(60);

const CREATE: &str = "service create --quiet --no-resolve-image --update-monitor 0s";
const CHECKED: &str = "--health-cmd 'test -e /tmp/well' --health-interval 1s page serve";

/// Returns what the clients have seen.
pub(crate) fn run(program: &Path, fault: &str, shape: Shape) -> anyhow::Result<String> {
    let cause = match fault {
        "shutdown" => shutdown,
        "disk" => hung_leader,
        "path" => broken_path,
        _ => bail!("the fault is shutdown, disk or path, and not {fault:?}"),
    };
    let lab = Lab::up_of(program, shape)?;
    let hosts = Vec::from_iter(HOSTS.into_iter().filter(|host| lab.hosts().any(|it| it == *host)));
    let seen = cause(&lab, &hosts).inspect_err(|_| lab.print_logs())?;
    lab.down()?;
    Ok(seen)
}

/// The last host shuts down in order, and boots while no manager answers. Its stateless replica must move at once, and the task
/// that is tied to it must get clients after the boot.
fn shutdown(lab: &Lab, hosts: &[Host]) -> anyhow::Result<String> {
    let (&victim, others) = hosts.split_last().context("a lab has a host")?;
    let set_others = |to: &str| {
        others.iter().try_for_each(|it| manage(lab, &format!("node update --availability {to} {it}")).map(drop))
    };
    lab.import("page")?;
    set_others("pause")?;
    manage(
        lab,
        &format!("{CREATE} --name db --publish 8081:80 --mount type=volume,source=rows,target=/rows {CHECKED}"),
    )?;
    manage(lab, &format!("{CREATE} --name web --publish 8080:80 page serve"))?;
    set_others("active")?;
    sh(lab, victim, &format!("shoal run -d --name slow --stop-timeout {} page sleep 9999", SLOW_STOP.as_secs()))?;
    if others.is_empty() {
        manage(lab, "cluster update --autolock")?;
    } else {
        // Each other host has more tasks than the victim, which would therefore get the successors.
        let ballast = format!("--replicas {} --constraint node.hostname!={victim}", 3 * others.len());
        manage(lab, &format!("{CREATE} --name ballast {ballast} page idle"))?;
    }
    let of_db = [Client::outside(lab, victim, 8081)?];
    let of_web = others.iter().map(|host| Client::outside(lab, host, 8080)).collect::<anyhow::Result<Vec<_>>>()?;

    let began = Instant::now();
    lab.exec(victim, lab.shutdown_command(victim)?)?.success()?;
    ensure!(began.elapsed() >= SLOW_STOP, "the shutdown has not waited for the slow container");
    let moved = failing_for(&of_web, began, MOVE_BOUND).context("the stateless replica")?;
    lab.lab(["power-off", victim])?.success()?;
    for manager in others.iter().filter(|host| MANAGERS.contains(host)) {
        lab.lab(["stop", manager])?.success()?;
    }
    lab.lab(["start", victim])?.success()?;
    let booted = await_answers(&of_db, Instant::now(), BOOT_BOUND).context("the tied task")?;
    ensure!(manage(lab, "service ls").is_err(), "a manager answers, so the host was not alone");
    let moved = if others.is_empty() { String::new() } else { format!(", and those of the replica for {moved:.1?}") };
    Ok(format!("clients of the tied task failed for {booted:.1?} after the boot{moved}"))
}

/// The leader's disk hangs, and the only replica crashes on another host. With one host, only the disk of the log hangs, because
/// no container could start without its own.
fn hung_leader(lab: &Lab, hosts: &[Host]) -> anyhow::Result<String> {
    let disk =
        |host: &str| lab.data(host).map(|data| if hosts.len() == 1 { data.join("raft") } else { data.to_owned() });
    for manager in hosts.iter().filter(|host| MANAGERS.contains(host)) {
        give_disk(lab, manager, &disk(manager)?)?;
    }
    let leader = eventually("all hosts are ready, and one leads", START_TIMEOUT, || {
        let nodes: Vec<serde_json::Value> = lab.shoal("m1", ["node", "ls", "--format", "json"])?.json()?;
        ensure!(nodes.iter().all(|node| node["Status"] == "Ready"), "{nodes:?}");
        let leader = nodes.iter().find(|node| node["Raft"] == "leader").context("no leader")?;
        hosts.iter().copied().find(|host| leader["Hostname"] == *host).context("the leader is no host of the lab")
    })?;
    let sound = Vec::from_iter(hosts.iter().copied().filter(|host| *host != leader || hosts.len() == 1));
    let home = *sound.last().context("a lab has a host")?;
    lab.import("page")?;
    manage(lab, &format!("{CREATE} --name web --publish 8080:80 --constraint node.hostname=={home} {CHECKED}"))?;
    let clients = sound.iter().map(|host| Client::outside(lab, host, 8080)).collect::<anyhow::Result<Vec<_>>>()?;
    let (replica, disk) = (first_process(lab, home, "web")?, disk(leader)?);

    sh(lab, leader, &format!("fsfreeze --freeze {}", disk.display()))?;
    let began = Instant::now();
    let killed = lab.at_switch(["sh", "-c", &format!("kill -KILL {replica}")]).and_then(|it| it.success());
    let failing = killed.and_then(|_| await_answers(&clients, began, DISK_BOUND));
    // A frozen file system would outlast the lab.
    sh(lab, leader, &format!("fsfreeze --unfreeze {}", disk.display()))?;
    let failing = failing?;
    ensure!(!failing.is_zero(), "no request has failed, so the replica has not crashed");
    Ok(format!("clients failed for {failing:.1?}"))
}

/// Each host has a replica and a client, and no packet of an overlay passes between the last two. A single host has no such
/// path, so none of its requests may fail.
fn broken_path(lab: &Lab, hosts: &[Host]) -> anyhow::Result<String> {
    lab.import("page")?;
    manage(lab, "network create -d overlay blue")?;
    let spread = format!("--replicas {} --replicas-max-per-node 1", hosts.len());
    manage(lab, &format!("{CREATE} --name api --network blue --publish 8080:80 {spread} page serve"))?;
    manage(lab, &format!("{CREATE} --name client --network blue --mode global page idle"))?;
    let vip = manage(lab, "service inspect api --format '{{(index .Endpoint.VirtualIPs 0).Addr}}'")?;
    let vip: Ipv4Addr = vip.trim().parse().with_context(|| format!("{vip:?} is no virtual IP"))?;
    let mut clients = Vec::new();
    for host in hosts {
        let netns = format!("/proc/{}/ns/net", first_process(lab, host, "client")?);
        clients.push(Client::start(format!("a task on {host}"), Path::new(&netns), (vip, 80).into())?);
        clients.push(Client::outside(lab, host, 8080)?);
    }

    let began = Instant::now();
    match *hosts {
        [.., one, other] => {
            drop_input(lab, one, &format!("ip saddr {} udp dport 4789", address(other)))?;
            drop_input(lab, other, &format!("ip saddr {} udp dport 4789", address(one)))?;
        }
        _ => drop_input(lab, "m1", "udp dport 4789")?,
    }
    let failing = await_answers(&clients, began, if hosts.len() == 1 { Duration::ZERO } else { PATH_BOUND })?;
    ensure!(hosts.len() == 1 || !failing.is_zero(), "no request has failed, so no path was broken");
    Ok(format!("clients failed for {failing:.1?}"))
}

fn manage(lab: &Lab, line: &str) -> anyhow::Result<String> {
    sh(lab, "m1", &format!("shoal {line}"))
}

/// The pid of the service's only task on this host.
fn first_process(lab: &Lab, host: &str, service: &str) -> anyhow::Result<u32> {
    lab.first_process(host, sh(lab, host, &own_tasks(service))?.trim())
}

/// Waits until all clients are answered steadily. Returns for how long they have failed.
fn await_answers(clients: &[Client], since: Instant, bound: Duration) -> anyhow::Result<Duration> {
    loop {
        let failing = failing_for(clients, since, bound)?;
        if since.elapsed() >= failing + STEADY {
            return Ok(failing);
        }
        thread::sleep(REQUEST_PAUSE);
    }
}

/// The time from `since` to the end of the last failed request, which must be within `bound`.
fn failing_for(clients: &[Client], since: Instant, bound: Duration) -> anyhow::Result<Duration> {
    let mut longest = Duration::ZERO;
    for client in clients {
        ensure!(client.thread.as_ref().is_some_and(|thread| !thread.is_finished()), "{} has stopped", client.name);
        let Some((at, why)) = client.shared.last_failure().clone() else { continue };
        let after = at.saturating_duration_since(since);
        ensure!(after <= bound, "{} still fails after {after:.1?}: {why}", client.name);
        longest = longest.max(after);
    }
    Ok(longest)
}

/// Asks one address without end, each time on a new connection. Dropping it ends that.
struct Client {
    name: String,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    last_failure: Mutex<Option<(Instant, String)>>,
    is_served: AtomicBool,
    is_stopping: AtomicBool,
}

impl Shared {
    fn last_failure(&self) -> MutexGuard<'_, Option<(Instant, String)>> {
        self.last_failure.lock()
    }
}

impl Client {
    /// How many requests in a row must be answered at first. They reach each of three replicas.
    const FIRST_ANSWERS: u32 = 10;

    fn outside(lab: &Lab, host: Host, port: u16) -> anyhow::Result<Self> {
        Self::start(format!("a client at port {port} of {host}"), &lab.switch_netns()?, (address(host), port).into())
    }

    /// Returns when the client is answered.
    fn start(name: String, netns: &Path, to: SocketAddr) -> anyhow::Result<Self> {
        let (netns, shared) = (File::open(netns)?, Arc::new(Shared::default()));
        let own = Arc::clone(&shared);
        let thread = thread::spawn(move || {
            move_into_link_name_space(netns.as_fd(), Some(LinkNameSpaceType::Network)).expect("root may enter it");
            let mut answers = 0;
            while !own.is_stopping.load(Ordering::Relaxed) {
                match request(to) {
                    Ok(()) => answers += 1,
                    Err(error) => (answers, *own.last_failure()) = (0, Some((Instant::now(), format!("{error:#}")))),
                }
                own.is_served.store(answers >= Self::FIRST_ANSWERS, Ordering::Relaxed);
                thread::sleep(REQUEST_PAUSE);
            }
        });
        let client = Self { name, shared, thread: Some(thread) };
        eventually(&format!("{} is answered", client.name), START_TIMEOUT, || {
            ensure!(client.shared.is_served.load(Ordering::Relaxed), "{:?}", *client.shared.last_failure());
            Ok(())
        })?;
        Ok(client)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        // A client that has panicked has printed why.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn request(to: SocketAddr) -> anyhow::Result<()> {
    let mut stream = TcpStream::connect_timeout(&to, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    ensure!(answer.split(' ').nth(1) == Some("200"), "the answer is {answer:?}");
    Ok(())
}
