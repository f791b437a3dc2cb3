//! The loop in which a host probes its backends on other hosts. Its results decide where the host leads clients.

use futures::future::join_all;
use shoal_common::assignment::backends::Observed;
use shoal_rt::clock::tick;
use std::time::Duration;
use tokio::sync::watch;

use super::{announced, namespace, send::knock_from};
use crate::{Host, health::Backends, network::progress::Converged, session::SessionState};

const PAUSE: Duration = Duration::from_secs(1);

/// Keeps the results of probes in [`Host::observed`] up to date. Never returns.
pub(crate) async fn run(
    host: Host,
    converged: watch::Receiver<Converged>,
    mut session_state: watch::Receiver<SessionState>,
) {
    let (host, mut backends, mut checks) = (&host, Backends::default(), host.health_report().subscribe());
    loop {
        let (unanswered, is_alone) =
            (checks.borrow_and_update().unanswered.clone(), session_state.borrow_and_update().is_alone);
        let knocks = {
            let (assignment, converged) = (announced(host), converged.borrow());
            backends.choose(&assignment, &|id| converged.wired.contains_key(&id), &unanswered, is_alone)
        };
        let probes = knocks
            .iter()
            .map(|knock| async move { knock_from(&namespace(host, knock.from).ok()?, knock.to).await.ok() });
        for (knock, is_answered) in knocks.iter().zip(join_all(Vec::from_iter(probes)).await) {
            backends.note(*knock, is_answered);
        }
        let Observed { silent, dark, dead, reached, .. } = backends.observed(is_alone);
        host.observed().send_if_modified(|known| {
            let is_news =
                (&known.silent, &known.dark, &known.dead, &known.reached) != (&silent, &dark, &dead, &reached);
            (known.silent, known.dark, known.dead, known.reached) = (silent, dark, dead, reached);
            is_news
        });
        if knocks.is_empty() {
            tokio::select! {
                _ = checks.changed() => {}
                Ok(()) = session_state.changed() => {}
            }
        } else {
            tick(PAUSE).await;
        }
    }
}
