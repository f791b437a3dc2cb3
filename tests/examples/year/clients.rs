//! Clients outside the cluster. Through each host, one asks nginx and one writes to each database, without end.

use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs::File,
    io::{Read as _, Write as _},
    net::TcpStream,
    ops::Range,
    os::fd::AsFd as _,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use anyhow::{anyhow, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use shoal_tests::{Lab, eventually};

use crate::{
    outages::{END_SEEN, Outages},
    postgres::Connection,
    processes,
    services::{self, DATABASES, HEARTBEATS, HOSTS, Host, Service},
};

/// How long a client waits for a connection, and then for each answer.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// The pauses of each client leave the processors to the cluster.
const REQUEST_PAUSE: Duration = Duration::from_millis(150);
const COMMIT_PAUSE: Duration = Duration::from_millis(500);
const SCAN_PAUSE: Duration = Duration::from_millis(500);
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How many failed requests or lost commits an error shows.
const SHOWN: usize = 12;

#[derive(Debug)]
struct Failure {
    entry: Host,
    time: Range<Instant>,
    error: String,
}

#[derive(Debug, Clone, Copy)]
struct Commit {
    row: u64,
    entry: Host,
    acknowledged: Instant,
}

#[derive(Debug, Default)]
struct Record {
    requests: u64,
    failures: Vec<Failure>,
    commits: BTreeMap<Service, Vec<Commit>>,
    nginx_ends: Vec<Instant>,
}

#[derive(Debug)]
struct Shared {
    /// The network namespace of the lab's switch.
    outside: File,
    record: Mutex<Record>,
    next_row: AtomicU64,
    stopping: AtomicBool,
}

/// Running clients. Dropping it ends them.
#[derive(Debug)]
pub(crate) struct Clients {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    began: Instant,
}

/// What a database has, and what it had acknowledged before it was asked.
#[derive(Debug)]
pub(crate) struct Content {
    database: Service,
    commits: Vec<Commit>,
    rows: BTreeSet<u64>,
    heartbeats: String,
    began: Instant,
}

impl Clients {
    /// Creates the tables, waits until nginx answers through every host, and starts the clients.
    pub(crate) fn start(lab: &Lab) -> anyhow::Result<Self> {
        let outside = File::open(lab.switch_netns()?)?;
        let shared = Shared { outside, record: Mutex::default(), next_row: 0.into(), stopping: false.into() };
        for database in DATABASES {
            let create = || connect(database, "m1")?.query("create table if not exists commits (n bigint primary key)");
            shared.once(|| eventually("a database answers", START_TIMEOUT, create))?;
        }
        shared.once(|| eventually("nginx answers", START_TIMEOUT, || HOSTS.into_iter().try_for_each(request)))?;

        let mut clients = Self { shared: Arc::new(shared), threads: Vec::new(), began: Instant::now() };
        for entry in HOSTS {
            clients.repeat(REQUEST_PAUSE, move |shared| shared.ask(entry));
            for database in DATABASES {
                let mut connection = None;
                clients.repeat(COMMIT_PAUSE, move |shared| {
                    connection = shared.commit(database, entry, connection.take()).ok();
                });
            }
        }
        let (name, mut before) = (lab.name().to_owned(), processes::nginx(lab.name()));
        ensure!(!before.is_empty(), "no process of nginx is in the cgroups of lab {name}");
        clients.repeat(SCAN_PAUSE, move |shared| {
            let now = processes::nginx(&name);
            if before.keys().any(|pid| !now.contains_key(pid)) {
                shared.record().nginx_ends.push(Instant::now());
            }
            before = now;
        });
        Ok(clients)
    }

    /// Checks that each failed request has an excuse.
    pub(crate) fn check_requests(&self, outages: &Outages) -> anyhow::Result<()> {
        ensure!(!self.threads.iter().any(JoinHandle::is_finished), "a client has ended");
        let record = self.shared.record();
        let describe = |Failure { entry, time, error }: &Failure| {
            let (from, to) = (time.start - self.began, time.end - self.began);
            format!("{from:.1?} to {to:.1?}, through {entry}: {error}")
        };
        let unexcused: Vec<String> = (record.failures.iter())
            .filter(|failure| failure.time.end.elapsed() > END_SEEN)
            .filter(|failure| outages.excuse(failure.entry, &failure.time, &record.nginx_ends).is_none())
            .map(describe)
            .collect();
        ensure!(unexcused.is_empty(), "{} requests to nginx have failed:\n{}", unexcused.len(), first(&unexcused));
        Ok(())
    }

    pub(crate) fn read(&self, database: Service, entry: Host) -> anyhow::Result<Content> {
        let commits = self.shared.record().commits.get(&database).cloned().unwrap_or_default();
        self.shared.once(|| {
            let mut connection = connect(database, entry)?;
            // A database that has started empty lacks the table.
            let has_table = !connection.query("select 1 from pg_tables where tablename = 'commits'")?.is_empty();
            let rows = if has_table { connection.query("select n from commits")? } else { Vec::new() };
            let rows = rows.iter().map(|row| row.parse()).collect::<Result<_, _>>()?;
            let heartbeats = connection.query(&format!("select pg_read_file('{HEARTBEATS}')"))?.concat();
            Ok(Content { database, commits, rows, heartbeats, began: self.began })
        })
    }

    pub(crate) fn tally(&self, outages: &Outages) -> String {
        let record = self.shared.record();
        let mut excuses = BTreeMap::new();
        for failure in &record.failures {
            if let Some(excuse) = outages.excuse(failure.entry, &failure.time, &record.nginx_ends) {
                *excuses.entry(excuse).or_insert(0) += 1;
            }
        }
        let mut text = format!("{} requests in {:.0?}", record.requests, self.began.elapsed());
        for (excuse, count) in excuses {
            let _ = write!(text, "\n  {count} failed {}", excuse.text());
        }
        for (database, commits) in &record.commits {
            let gaps = commits.windows(2).map(|pair| pair[1].acknowledged - pair[0].acknowledged);
            let (name, count, gap) = (database.name(), commits.len(), gaps.max().unwrap_or_default());
            let _ = write!(text, "\n{count} commits of {name}, and at most {gap:.0?} without one");
        }
        text
    }

    fn repeat(&mut self, pause: Duration, mut work: impl FnMut(&Shared) + Send + 'static) {
        let shared = Arc::clone(&self.shared);
        self.threads.push(thread::spawn(move || {
            shared.go_outside().expect("the switch's namespace was entered before");
            while !shared.stopping.load(Ordering::Relaxed) {
                work(&shared);
                thread::sleep(pause);
            }
        }));
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.shared.stopping.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // A client that has panicked has printed why.
            let _ = thread.join();
        }
    }
}

impl Shared {
    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock()
    }

    /// Moves the calling thread to the switch for good.
    fn go_outside(&self) -> anyhow::Result<()> {
        Ok(move_into_link_name_space(self.outside.as_fd(), Some(LinkNameSpaceType::Network))?)
    }

    /// Runs `work` at the switch, on a thread of its own.
    fn once<T: Send>(&self, work: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
        let outside = || self.go_outside().and_then(|()| work());
        thread::scope(|scope| scope.spawn(outside).join()).map_err(|_| anyhow!("a client has panicked"))?
    }

    fn ask(&self, entry: Host) {
        let began = Instant::now();
        let failure = |error| Failure { entry, time: began..Instant::now(), error: format!("{error:#}") };
        let failure = request(entry).err().map(failure);
        let mut record = self.record();
        record.requests += 1;
        record.failures.extend(failure);
    }

    /// Returns the connection for the next commit. An old connection may still lead to a server that was replaced.
    fn commit(&self, database: Service, entry: Host, open: Option<Connection>) -> anyhow::Result<Connection> {
        let mut connection = open.map_or_else(|| connect(database, entry), Ok)?;
        let row = self.next_row.fetch_add(1, Ordering::Relaxed);
        connection.query(&format!("insert into commits values ({row})"))?;
        self.record().commits.entry(database).or_default().push(Commit { row, entry, acknowledged: Instant::now() });
        Ok(connection)
    }
}

impl Content {
    pub(crate) fn has_commits(&self) -> bool {
        !self.commits.is_empty()
    }

    pub(crate) fn check(&self) -> anyhow::Result<()> {
        let describe = |Commit { row, entry, acknowledged }: &Commit| {
            format!("row {row}, at {:.1?} through {entry}", *acknowledged - self.began)
        };
        let lost: Vec<String> = self.commits.iter().filter(|it| !self.rows.contains(&it.row)).map(describe).collect();
        let (name, all) = (self.database.name(), self.commits.len());
        ensure!(lost.is_empty(), "{name} has lost {} of {all} acknowledged commits:\n{}", lost.len(), first(&lost));
        services::check_heartbeats(self.database, &self.heartbeats)
    }
}

fn first(lines: &[String]) -> String {
    lines[..lines.len().min(SHOWN)].join("\n")
}

fn dial(service: Service, entry: Host) -> anyhow::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&(services::address(entry), service.port()).into(), TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

fn connect(database: Service, entry: Host) -> anyhow::Result<Connection> {
    Connection::open(dial(database, entry)?)
}

/// Asks for the page, on a new connection.
fn request(entry: Host) -> anyhow::Result<()> {
    let mut stream = dial(Service::Web, entry)?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    ensure!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("served by nginx\n"), "the answer is {answer:?}");
    Ok(())
}
