//! The command `trace`.

use shoal_client::{Client, state::HopState};
use shoal_flags::args::diagnosis::Trace;
use shoal_proto::pb;
use std::process::ExitCode;

use super::show;
use crate::{
    failure::{Exit, Failure},
    out,
};

/// The column of hosts is at most this wide. A longer name shifts only its own line.
const HOST_COLUMNS: usize = 16;

pub(super) async fn run(client: &Client, a: &Trace) -> Result<ExitCode, Failure> {
    if a.to.is_none() && !a.from.contains("://") {
        return Err(Failure::usage("expected a source and a destination, or a URL such as https://shop.example.com"));
    }
    let request = pb::TraceRequest { from: a.from.clone(), to: a.to.clone().unwrap_or_default(), is_brief: false };
    let trace = client.diagnosis().trace(request).await?.into_inner();
    show::one(a.format.as_ref(), &trace, || print(&trace, a))?;
    Ok(if trace.arrived { ExitCode::SUCCESS } else { ExitCode::from(Exit::Broken as u8) })
}

fn print(trace: &pb::TraceReply, a: &Trace) -> Result<(), Failure> {
    let verbose = a.verbose;
    out::row(format!("{} -> {}", trace.from, trace.to))?;
    let width = trace.hops.iter().map(|hop| hop.host.chars().count()).max().unwrap_or(0).min(HOST_COLUMNS);
    for hop in trace.hops.iter().filter(|hop| verbose || HopState::of(hop) != Some(HopState::Unreached)) {
        let mark = match HopState::of(hop) {
            Some(HopState::Broken) => "FAIL",
            Some(HopState::Unknown) => "?",
            Some(HopState::Unreached) => "-",
            Some(HopState::Ok) | None => hop.state.as_str(),
        };
        let head = format!("  {mark:<4}  {:<8}  {:<width$}  ", hop.name, hop.host);
        if !verbose && HopState::of(hop) != Some(HopState::Broken) {
            out::wrapped(&head, if hop.saw.is_empty() { &hop.should } else { &hop.saw })?;
            continue;
        }
        out::row(head.trim_end())?;
        for (what, text) in [("should", &hop.should), ("is", &hop.is), ("saw", &hop.saw)] {
            if !text.is_empty() {
                out::wrapped(&format!("          {what:<8}"), text)?;
            }
        }
    }
    out::line("")?;
    let tried = trace.backends.len();
    let lost: Vec<String> = trace
        .backends
        .iter()
        .filter(|it| !it.code.is_empty())
        .map(|it| format!("{} on {}", it.name, it.host))
        .collect();
    if trace.arrived && a.to.is_none() {
        return out::row("Each proxy has answered.");
    } else if trace.arrived {
        let untried =
            if trace.untried > 0 { format!("; {} more were not tried", trace.untried) } else { String::new() };
        return out::row(if tried > 1 {
            format!("Packets have arrived at {tried} tasks{untried}.")
        } else {
            "The packet has arrived.".to_owned()
        });
    }
    out::wrapped(&format!("{}: ", trace.code), &trace.message)?;
    if tried > 1 && !lost.is_empty() {
        out::wrapped("Failed: ", &format!("{} of {tried}: {}", lost.len(), lost.join(", ")))?;
    }
    out::wrapped("Remedy: ", &trace.remedy)
}
