//! The commands `doctor` and `explain`.

use shoal_client::Client;
use shoal_common::finding::{Code, Severity};
use shoal_flags::args::diagnosis::{Doctor, Explain};
use shoal_proto::pb;
use std::process::ExitCode;

use super::show;
use crate::{
    failure::{Exit, Failure},
    out,
};

/// How many hosts a note names.
const MAX_NAMED: usize = 5;

pub(super) async fn run(client: &Client, a: &Doctor) -> Result<ExitCode, Failure> {
    let pb::ListFindingsReply { mut findings, mut unexamined } = examine(client).await?;
    if let Some(node) = &a.node {
        // A misspelt host must not look healthy.
        let hosts = client.diagnosis().get_overview(pb::GetOverviewRequest::default()).await?.into_inner().hosts;
        let host = hosts.into_iter().find(|host| host.name == *node || host.id == *node);
        let node = &host.ok_or_else(|| Failure::new(Exit::NotFound, format!("there is no node {node}")))?.name;
        findings.retain(|finding| finding.host == *node || finding.code == Code::NoQuorum.as_str());
        unexamined.retain(|host| host == node);
    }
    if !unexamined.is_empty() {
        let named = unexamined.iter().take(MAX_NAMED).map(String::as_str).collect::<Vec<_>>().join(", ");
        out::note(format!(
            "note: {} hosts have sent no health report, so their findings may be incomplete: {named}",
            unexamined.len()
        ));
    }
    show::rows(a.format.as_ref(), "CODE", &findings, || print(&findings))?;
    Ok(match findings.iter().map(|finding| finding.severity == Severity::Error.as_str()).max() {
        None => ExitCode::SUCCESS,
        Some(false) => ExitCode::from(Exit::Warnings as u8),
        Some(true) => ExitCode::from(Exit::Broken as u8),
    })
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
    out::note("note: this host is not a manager, so only its own conditions are shown");
    let finding = |code: &str, message| pb::Finding::new(code, &own.hostname, "", message);
    let mut findings: Vec<_> = own.conditions.iter().map(|it| finding(&it.code, it.message.clone())).collect();
    if !own.connected {
        findings.push(finding(Code::HostSilent.as_str(), format!("no manager serves it: {}", own.unconnected)));
    }
    if !own.message.is_empty() {
        findings.push(finding(Code::Stalled.as_str(), own.message.clone()));
    }
    Ok(pb::ListFindingsReply { findings, unexamined: Vec::new() })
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
    for alike in findings.chunk_by(|a, b| a.remedy == b.remedy) {
        for finding in alike {
            row([&finding.severity, &finding.code, &finding.host, &finding.object].map(String::as_str))?;
            out::wrapped("    ", &finding.message)?;
        }
        if !alike[0].remedy.is_empty() {
            out::wrapped("    Remedy: ", &alike[0].remedy)?;
        }
    }
    Ok(())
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
