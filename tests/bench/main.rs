//! How Shoal's managers scale: real managers of a lab, and up to 10,000 simulated hosts in this process.
//!
//! `tests/scripts/bench.sh ROW[=SIZE,…]…` builds and runs this; without a row it lists them. A simulated host behaves like an
//! agent towards the managers: gRPC and mutual TLS, from its own address ([`hosts`]). It has no kernel, containers or
//! disk, so all figures are about the managers only. It reports a task as running as soon as it is assigned. The rows
//! `replicas`, `small`, `traffic`, `names` and `guests` use real containers or namespaces, on the hosts of a lab.
#![allow(clippy::print_stdout, reason = "it prints tables")]

mod against;
mod args;
mod cluster;
mod ends;
mod etcd;
mod hosts;
mod machine;
mod meter;
mod plot;
mod questions;
mod rows;
mod stage;
mod stats;
mod swarm;
mod table;
mod throttle;

use std::process::ExitCode;

use args::Args;

fn main() -> anyhow::Result<ExitCode> {
    let args = Args::parse(std::env::args().skip(1))?;
    if args.rows.is_empty() {
        rows::list();
        return Ok(ExitCode::FAILURE);
    }
    if let Some(other) = &args.against {
        return against::run(other, args.rounds, &args.measured).map(|()| ExitCode::SUCCESS);
    }
    machine::allow_many_files()?;
    for (row, sizes) in &args.rows {
        (row.run)(sizes, args.peer)?;
        println!();
    }
    Ok(ExitCode::SUCCESS)
}
