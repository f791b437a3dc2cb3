//! Routes, as `route ls` and the dashboard show them.

use serde::Serialize;
use shoal_docker::text::approximately;
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::time::Duration;

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Cells {
    pub(crate) route: String,
    pub(crate) service: String,
    pub(crate) port: String,
    pub(crate) share: String,
    pub(crate) tasks: String,
    pub(crate) certificate: String,
    pub(crate) owner: String,
    options: String,
    problem: String,
    /// No task serves, and the route is not a redirect, which needs none.
    lacks_tasks: bool,
}

impl From<&pb::RouteSummary> for Cells {
    fn from(of: &pb::RouteSummary) -> Self {
        let port = match (of.port, of.protocol.as_str()) {
            (0, _) => "-".to_owned(),
            (port, "http") => port.to_string(),
            (port, protocol) => format!("{port}/{protocol}"),
        };
        Self {
            route: of.route.clone(),
            service: of.service.clone(),
            port,
            share: format!("{}%", of.weight),
            tasks: of.tasks.to_string(),
            certificate: certificate(of),
            owner: of.owner.clone(),
            options: of.options.join(", "),
            problem: problem(of).unwrap_or_default(),
            lacks_tasks: of.port != 0 && of.tasks == 0,
        }
    }
}

fn certificate(of: &pb::RouteSummary) -> String {
    let has_issuer = !of.issuer.is_empty() && of.certificate != "self-signed";
    let issuer = if has_issuer { format!(", by {}", of.issuer) } else { String::new() };
    match (of.is_pending, of.error.is_empty(), until(of.expires_ms)) {
        (true, true, _) => "being ordered".to_owned(),
        (true, false, _) => "missing".to_owned(),
        (false, _, None) => "expired".to_owned(),
        (false, true, Some(left)) => format!("{}, valid for {left}{issuer}", of.certificate),
        (false, false, Some(left)) => format!("{}, valid for {left}{issuer}, not replaced", of.certificate),
    }
}

/// Why the last attempt to get a certificate has failed, and when the next one is.
pub(crate) fn problem(of: &pb::RouteSummary) -> Option<String> {
    let next = until(of.next_attempt_ms).map(|left| format!("; the next attempt is in {left}"));
    (!of.error.is_empty()).then(|| format!("{}{}", of.error, next.unwrap_or_default()))
}

fn until(epoch_ms: u64) -> Option<String> {
    epoch_ms.checked_sub(now().0).map(|ms| approximately(Duration::from_millis(ms)).to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_has_no_port_and_needs_no_task() {
        for (port, tasks, shown, lacks_tasks) in [(0, 0, "-", false), (80, 0, "80", true), (80, 1, "80", false)] {
            let cells =
                Cells::from(&pb::RouteSummary { port, tasks, protocol: "http".to_owned(), ..Default::default() });
            assert_eq!((cells.port.as_str(), cells.lacks_tasks), (shown, lacks_tasks));
        }
    }
}
