//! The commands `doctor` and `explain`.

use shoal_client::{
    Client,
    findings::{add_output, by_cause},
};
use shoal_common::finding::Code;
use shoal_flags::args::diagnosis::{Doctor, Explain};
use shoal_proto::pb;
use std::process::ExitCode;

use super::show;
use crate::{
    connection::Connection,
    failure::{Exit, Failure},
    out,
};

/// How many hosts a note names.
const MAX_NAMED: usize = 5;

pub(super) async fn run(daemon: &Connection, a: &Doctor) -> Result<ExitCode, Failure> {
    let findings = match daemon.client_for_diagnosis().await? {
        Ok(client) => find(&client, a).await?,
        Err(why) => {
            let only = pb::Finding::new(
                Code::NoQuorum.as_str(),
                "",
                "",
                format!("{why}. 'shoal doctor' on a manager knows more"),
            );
            vec![pb::Finding { command: String::new(), ..only }]
        }
    };
    report(&findings, a)
}

/// Examines the cluster of this client, which need not be that of the context.
pub(super) async fn run_with(client: &Client, a: &Doctor) -> Result<ExitCode, Failure> {
    report(&find(client, a).await?, a)
}

fn report(findings: &[pb::Finding], a: &Doctor) -> Result<ExitCode, Failure> {
    show::rows(a.format.as_ref(), "CODE", findings, || print(findings))?;
    Ok(match findings.iter().map(pb::Finding::is_error).max() {
        None => ExitCode::SUCCESS,
        Some(false) => ExitCode::from(Exit::Warnings as u8),
        Some(true) => ExitCode::from(Exit::Broken as u8),
    })
}

async fn find(client: &Client, a: &Doctor) -> Result<Vec<pb::Finding>, Failure> {
    let pb::ListFindingsReply { mut findings, mut unexamined, unprobed, mut notes } = examine(client).await?;
    if let Some(node) = &a.node {
        // A misspelt host must not look healthy.
        let hosts = client.diagnosis().get_overview(pb::GetOverviewRequest::default()).await?.into_inner().hosts;
        let host = hosts.into_iter().find(|host| host.name == *node || host.id == *node);
        let node = &host.ok_or_else(|| Failure::new(Exit::NotFound, format!("there is no node {node}")))?.name;
        findings.retain(|finding| finding.host == *node || finding.code == Code::NoQuorum.as_str());
        unexamined.retain(|host| host == node);
        notes.retain(|note| note.host == *node);
    }
    print_notes(&notes);
    if !unexamined.is_empty() {
        let named = unexamined.iter().take(MAX_NAMED).map(String::as_str).collect::<Vec<_>>().join(", ");
        out::note(format!(
            "note: {} hosts have sent no health report, so their findings may be incomplete: {named}",
            unexamined.len()
        ));
    }
    if !unprobed.is_empty() {
        let named = unprobed.iter().take(MAX_NAMED).map(String::as_str).collect::<Vec<_>>().join(", ");
        out::note(format!(
            "note: no path of these networks is checked, because their policies let no probe pass: {named}"
        ));
    }
    add_output(client, &mut findings).await;
    Ok(findings)
}

/// Notes go to stderr, because scripts take each row of the output for a fault.
fn print_notes(notes: &[pb::Finding]) {
    // They are sorted by code, so neighbours often share their remedy.
    for alike in notes.chunk_by(|a, b| a.remedy == b.remedy) {
        alike.iter().for_each(|note| out::note(format!("note: {}: {}", note.code, note.message)));
        out::note(format!("    {}", alike[0].remedy));
    }
}

/// Asks the managers for their findings. On a worker, it returns the conditions of that host instead.
pub(super) async fn examine(client: &Client) -> Result<pb::ListFindingsReply, Failure> {
    let refusal = match client.diagnosis().list_findings(pb::ListFindingsRequest {}).await {
        Ok(reply) => return Ok(reply.into_inner()),
        Err(status) if status.code() == tonic::Code::FailedPrecondition => status,
        Err(status) => return Err(status.into()),
    };
    let own = client.local().status(pb::StatusRequest {}).await?.into_inner();
    if own.node == 0 {
        return Err(refusal.into());
    }
    let finding = |code: &str, message| pb::Finding::new(code, &own.hostname, "", message);
    let mut findings: Vec<_> = own.conditions.iter().map(|it| finding(&it.code, it.message.clone())).collect();
    if !own.connected {
        let silent = finding(Code::HostSilent.as_str(), format!("no manager serves it: {}", own.unconnected));
        // It probes the hosts and tasks that it has heard of last, which may be gone.
        let of_paths = findings.iter_mut().filter(|it| it.code.parse().is_ok_and(Code::is_of_a_path));
        of_paths.for_each(|it| it.cause.clone_from(&silent.id));
        findings.insert(0, silent);
    }
    if !own.message.is_empty() {
        findings.push(finding(Code::Stalled.as_str(), own.message.clone()));
    }
    let why = match own.role() {
        pb::Role::Manager if findings.is_empty() => return Err(refusal.into()),
        pb::Role::Manager => format!("only this host's own conditions are shown: {}", refusal.message()),
        pb::Role::Worker | pb::Role::Unspecified => {
            "this host is not a manager, so only its own conditions are shown".to_owned()
        }
    };
    out::note(format!("note: {why}"));
    Ok(pb::ListFindingsReply { findings, ..Default::default() })
}

fn print(findings: &[pb::Finding]) -> Result<(), Failure> {
    if findings.is_empty() {
        return out::line("Nothing is wrong.");
    }
    let width = |header: &str, of: fn(&pb::Finding) -> &str| {
        findings.iter().map(|it| of(it).chars().count()).fold(header.len(), usize::max)
    };
    let (codes, hosts) = (width("CODE", |it| &it.code), width("HOST", |it| &it.host));
    let row = |[severity, code, host, object]: [&str; 4]| {
        out::row(format!("{severity:<8}   {code:<codes$}   {host:<hosts$}   {object}").trim_end())
    };
    row(["SEVERITY", "CODE", "HOST", "OBJECT"])?;
    // Findings are sorted by code, so neighbours often share their remedy.
    let causes = by_cause(findings);
    for alike in
        causes.chunk_by(|(a, effects), (b, _)| (&a.remedy, &a.command) == (&b.remedy, &b.command) && effects.is_empty())
    {
        for (finding, _) in alike {
            row([&finding.severity, &finding.code, &finding.host, &finding.object].map(String::as_str))?;
            print_message("    ", finding)?;
        }
        let Some((cause, effects)) = alike.last() else { continue };
        print_remedy("    ", cause)?;
        for effect in effects {
            out::row(format!("    Effect: {}", effect.id))?;
            print_message("        ", effect)?;
            // Any other effect ends with its cause. Data may need another way back.
            if effect.is(Code::DataUnavailable) {
                out::wrapped("        Remedy: ", &effect.remedy)?;
            }
        }
    }
    Ok(())
}

fn print_message(indent: &str, finding: &pb::Finding) -> Result<(), Failure> {
    out::wrapped(indent, &finding.message)?;
    finding.output.iter().try_for_each(|line| out::row(format!("{indent}| {line}")))
}

/// The command has a line of its own, whatever its length, so that it can be pasted.
fn print_remedy(indent: &str, finding: &pb::Finding) -> Result<(), Failure> {
    if !finding.remedy.is_empty() && finding.remedy != finding.command {
        out::wrapped(&format!("{indent}Remedy: "), &finding.remedy)?;
    }
    if finding.command.is_empty() { Ok(()) } else { out::row(format!("{indent}Run:    {}", finding.command)) }
}

pub(super) fn explain(a: &Explain) -> Result<(), Failure> {
    let Some(code) = a.code else {
        return Code::ALL.iter().try_for_each(|code| out::wrapped(&format!("{code:<21}"), code.meaning()));
    };
    out::row(format!("{code} ({})", code.severity().as_str()))?;
    out::wrapped("  ", code.meaning())?;
    out::wrapped("  Remedy: ", code.remedy())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser as _;

    #[test]
    fn every_command_of_a_remedy_is_one_that_shoal_takes() {
        let commands = Code::ALL.iter().filter_map(|code| code.command_for("w1", "db"));
        for command in commands.filter(|command| command.starts_with("shoal ")) {
            crate::args::Cli::try_parse_from(command.split(' ')).unwrap_or_else(|error| panic!("{command}: {error}"));
        }
    }
}

#[cfg(test)]
mod guide {
    use super::*;

    #[test]
    fn the_reference_has_every_code() {
        const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/codes.md");
        let row = |code: &Code| {
            format!("| `{code}` | {} | {} | {} |\n", code.severity().as_str(), code.meaning(), code.remedy())
        };
        let text = format!(
            "# Fault codes\n\n`doctor`, `trace` and `info` print these codes. Those that begin with `E-` say why a host cannot \
             be a manager. A test writes\nthis page, and `shoal explain CODE` prints the same.\n\n\
             | Code | Severity | Meaning | Remedy |\n|---|---|---|---|\n{}",
            Code::ALL.iter().map(row).collect::<String>()
        );
        if std::env::var_os("SHOAL_WRITE_GUIDE").is_some() {
            std::fs::write(PAGE, &text).unwrap();
        }
        assert!(std::fs::read_to_string(PAGE).unwrap_or_default() == text, "run this test with SHOAL_WRITE_GUIDE=1");
    }
}
