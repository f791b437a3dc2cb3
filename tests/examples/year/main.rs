//! A bad year in half an hour: `year PROGRAM IMAGES SEED STEPS`. Run it with `tests/scripts/year.sh`.
//!
//! An operator does random things to a lab with nginx and two PostgreSQL servers, while clients use them through every
//! host. No acknowledged commit may be lost, no database may have two servers, and a request may fail only for a reason
//! in [`outages`]. The seed fixes the operator's choices, but not the cluster's timing, so two runs may differ.
//!
//! `year PROGRAM --lasting SEED MANAGERS+WORKERS` leaves each fault in place until the clients are answered: see [`lasting`].
//! `year PROGRAM --partial FAULT MANAGERS+WORKERS` causes one failure that is milder than a power cut: see [`partial`].
#![allow(clippy::print_stdout, reason = "it prints its steps")]

mod clients;
mod lasting;
mod operator;
mod outages;
mod partial;
mod postgres;
mod processes;
mod services;

use std::{
    env, fs,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use shoal_tests::{Lab, Shape, eventually};

use clients::Clients;
use operator::Operator;
use services::{DATABASES, Service};

const USAGE: &str = "usage: year PROGRAM IMAGES SEED STEPS, year PROGRAM --lasting SEED MANAGERS+WORKERS, \
    or year PROGRAM --partial FAULT MANAGERS+WORKERS";
/// Steps between two checks of the databases that answer.
const CHECK_EVERY: u32 = 10;
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

fn main() -> anyhow::Result<()> {
    let args: Vec<String> = env::args().skip(1).collect();
    if let [program, mode, fault, hosts] = &args[..]
        && mode == "--partial"
    {
        let what = format!("{hosts} hosts, {fault}");
        let seen = partial::run(Path::new(program), fault, shape(hosts)?).with_context(|| what.clone())?;
        println!("ok  {what}: {seen}");
        return Ok(());
    }
    let [program, images, seed, steps] = &args[..] else { bail!(USAGE) };
    let seed: u64 = seed.parse().with_context(|| format!("SEED is a whole number, not {seed:?}"))?;
    if images == "--lasting" {
        let failed = lasting::run(Path::new(program), shape(steps)?, seed)?;
        ensure!(failed.is_empty(), "with seed {seed}, clients were not answered: {}", failed.join("; "));
        return Ok(());
    }
    let steps: u32 = steps.parse().with_context(|| format!("STEPS is a whole number, not {steps:?}"))?;

    // Every host of a lab sees the machine's files, so this stands in for a network file system.
    let shared = tempfile::tempdir()?;
    let lab = Lab::up_of(Path::new(program), Shape { managers: 3, workers: 3 })?;
    services::deploy(&lab, Path::new(images), shared.path()).inspect_err(|_| lab.print_logs())?;
    let clients = Clients::start(&lab)?;
    let mut operator = Operator::new(&lab, shared.path(), seed);
    if let Err(error) = live(&mut operator, &clients, shared.path(), steps) {
        lab.print_logs();
        eprintln!("--- the tasks\n{}\n--- the last steps\n{}", operator.tasks(), operator.last_steps());
        return Err(error.context(format!("the year with seed {seed} has failed")));
    }
    println!("{}", operator.tally());
    println!("{}", clients.tally(&operator.outages));
    println!("ok  seed {seed}, {steps} steps: no commit was lost, and no database had two servers");
    drop(clients);
    lab.down()
}

fn shape(text: &str) -> anyhow::Result<Shape> {
    let (managers, workers) = text.split_once('+').context(USAGE)?;
    Ok(Shape { managers: managers.parse()?, workers: workers.parse()? })
}

fn live(operator: &mut Operator<'_>, clients: &Clients, shared: &Path, steps: u32) -> anyhow::Result<()> {
    for step in 1..=steps {
        operator.step(step)?;
        clients.check_requests(&operator.outages)?;
        services::check_heartbeats(Service::Shared, &fs::read_to_string(shared.join(services::HEARTBEATS))?)?;
        if step % CHECK_EVERY == 0 {
            for database in DATABASES {
                // A database may be down now, for example while the host of its volume is drained.
                if let Ok(content) = clients.read(database, operator.manager()) {
                    content.check()?;
                }
            }
        }
    }

    operator.mend_all()?;
    let mended = Instant::now();
    for database in DATABASES {
        let answers = format!("{} answers", database.name());
        eventually(&answers, RECOVERY_TIMEOUT, || clients.read(database, operator.manager()))?;
    }
    // Each host must answer requests again, so the clients go on until no failure has an excuse.
    thread::sleep((outages::RETURN + 2 * clients::TIMEOUT).saturating_sub(mended.elapsed()));
    clients.check_requests(&operator.outages)?;
    for database in DATABASES {
        let content = eventually("the rows", RECOVERY_TIMEOUT, || clients.read(database, operator.manager()))?;
        ensure!(content.has_commits(), "{} has acknowledged no commit", database.name());
        content.check()?;
    }
    Ok(())
}
