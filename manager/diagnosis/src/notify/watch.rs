//! Compares the present findings with those that the log has announced.

use shoal_common::{finding::Code, text};
use shoal_proto::pb;
use shoal_state::{
    command::{Hook, NotifyChange, Topic},
    state::Notifications,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::ClusterSnapshot;

/// A finding begins if it is there this long after it was first seen. A restart of a daemon takes less.
const BEGIN_AFTER: Duration = Duration::from_secs(15);
/// It ends when it has been absent for this long.
const END_AFTER: Duration = Duration::from_secs(30);
/// One that returns within this time after its end has to be absent for as long to end again.
const FLAP_WINDOW: Duration = Duration::from_secs(15 * 60);
/// Warnings leave the rest of [`Notifications::MAX_OPEN`] to errors.
const MAX_OPEN_FOR_WARNINGS: usize = Notifications::MAX_OPEN * 3 / 4;
const TEXT_MAX_BYTES: usize = 400;

/// These belong to their object. Their host changes as tasks move.
const OF_OBJECTS: &[Code] = &[
    Code::CrashLoop,
    Code::TaskFailed,
    Code::TaskStuck,
    Code::TaskGivenUp,
    Code::TaskUnknown,
    Code::TaskBlocked,
    Code::DataUnavailable,
    Code::LeaseMissing,
    Code::OnOneHost,
    Code::SnapshotFailing,
    Code::SnapshotLate,
    Code::NoSnapshots,
    Code::AddressUnheld,
    Code::StandbyMissing,
];
/// The managers know the end of these without a report of the host.
const OF_MEMBERSHIP: &[Code] = &[
    Code::HostDown,
    Code::DaemonStopped,
    Code::ControlPortBlocked,
    Code::ManagerMissing,
    Code::HostReplaced,
    Code::ShuttingDown,
];
/// `doctor` shows the second in place of the first, which is no good news.
const GRAVER: &[(Code, Code)] = &[
    (Code::TaskFailed, Code::CrashLoop),
    (Code::TaskFailed, Code::TaskGivenUp),
    (Code::CrashLoop, Code::TaskGivenUp),
    (Code::DiskFilling, Code::DiskLow),
    (Code::SnapshotLate, Code::SnapshotFailing),
    (Code::RenewalFailing, Code::CertificateMissing),
    (Code::StandbyMissing, Code::AddressUnheld),
    (Code::DaemonStopped, Code::HostDown),
    (Code::ControlPortBlocked, Code::HostDown),
];
/// Only the messages of these leave the cluster. Others may quote a task, its health check or its answer to a request.
const WITH_MESSAGE: &[Code] = &[
    Code::HostDown,
    Code::DaemonStopped,
    Code::ControlPortBlocked,
    Code::ManagerMissing,
    Code::EvenManagers,
    Code::MostHostsSilent,
    Code::HostCopied,
    Code::HostOutdated,
    Code::DiskFilling,
    Code::DiskLow,
    Code::LogUnwritable,
    Code::ClockSkew,
    Code::CertificateExpiring,
    Code::AddressesLow,
    Code::PathBroken,
    Code::PathNarrow,
    Code::PathDropsTcp,
    Code::PathLossy,
    Code::DataUnavailable,
    Code::SnapshotLate,
    Code::OnOneHost,
    Code::NotifyFailing,
];

/// What one leader remembers between its examinations. A new leader starts from nothing, which only delays its notices.
#[derive(Debug, Default)]
pub struct Watch {
    /// When each recent finding was first seen, and last.
    seen: BTreeMap<Topic, (Duration, Duration)>,
    absent_since: BTreeMap<Topic, Duration>,
    /// When the recent findings ended. One that has returned stays here while it lasts.
    ended: BTreeMap<Topic, Duration>,
}

impl Watch {
    /// `findings` has the errors first. `now` is a monotonic time.
    pub fn decide(&mut self, it: &ClusterSnapshot, findings: &[pb::Finding], now: Duration) -> Option<NotifyChange> {
        if !it.has_quorum {
            self.absent_since.clear();
            return None;
        }
        // The webhook would hear of its own failure only when that is over.
        let is_own = |finding: &pb::Finding| finding.is(Code::NotifyFailing) && finding.object == Hook::Notify.flag();
        let present = Vec::from_iter(findings.iter().filter(|it| !is_own(it)).map(|it| (topic(it), it)));
        let all = &it.state.notifications;
        let begun = self.begun(all, &present, now);
        let mut ended = self.ended(it, &present, now);
        ended.truncate(all.room_for_findings() - begun.len());
        (begun.len() + ended.len() > 0).then_some(NotifyChange::Observe { begun, ended })
    }

    fn begun(&mut self, all: &Notifications, present: &[(Topic, &pb::Finding)], now: Duration) -> Vec<(Topic, String)> {
        let mut begun: Vec<(Topic, String)> = Vec::new();
        for (topic, finding) in present {
            let (first, last) = self.seen.entry(topic.clone()).or_insert((now, now));
            *last = now;
            let most = if finding.is_error() { Notifications::MAX_OPEN } else { MAX_OPEN_FOR_WARNINGS };
            let fits = all.open.len() + begun.len() < most && begun.len() < all.room_for_findings();
            let is_new = || !all.open.contains(topic) && begun.iter().all(|(other, _)| other != topic);
            if fits && now >= *first + BEGIN_AFTER && is_new() {
                begun.push((topic.clone(), message(finding)));
            }
        }
        self.seen.retain(|_, (_, last)| now < *last + END_AFTER);
        begun
    }

    fn ended(&mut self, it: &ClusterSnapshot, present: &[(Topic, &pb::Finding)], now: Duration) -> Vec<Topic> {
        let open = &it.state.notifications.open;
        let before = std::mem::take(&mut self.absent_since);
        self.ended.extend(before.keys().filter(|topic| !open.contains(*topic)).map(|topic| (topic.clone(), now)));
        self.ended.retain(|topic, at| open.contains(topic) || now < *at + FLAP_WINDOW);

        let topics = BTreeSet::from_iter(present.iter().map(|(topic, _)| topic));
        let unheard = it.state.nodes.values().filter(|node| !node.is_gone() && it.health_report(node.id).is_none());
        let unheard = BTreeSet::from_iter(unheard.map(|node| &node.description.hostname));
        let may_last = |topic: &Topic| {
            let is_unknown = unheard.contains(&topic.host) && !is_among(&topic.code, OF_MEMBERSHIP);
            let mut graver = GRAVER.iter().filter(|(code, _)| code.as_str() == topic.code);
            topics.contains(topic)
                || is_unknown
                || graver.any(|(_, code)| topics.contains(&Topic { code: code.to_string(), ..topic.clone() }))
        };
        let absent = open.iter().filter(|topic| !may_last(topic));
        self.absent_since = absent.map(|topic| (topic.clone(), before.get(topic).copied().unwrap_or(now))).collect();
        let wait = |topic: &Topic| if self.ended.contains_key(topic) { FLAP_WINDOW } else { END_AFTER };
        let over = self.absent_since.iter().filter(|(topic, since)| now >= **since + wait(topic));
        over.map(|(topic, _)| topic.clone()).collect()
    }
}

fn is_among(code: &str, codes: &[Code]) -> bool {
    codes.iter().any(|it| it.as_str() == code)
}

fn topic(finding: &pb::Finding) -> Topic {
    let has_host = finding.object.is_empty() || !is_among(&finding.code, OF_OBJECTS);
    Topic {
        code: finding.code.clone(),
        host: if has_host { finding.host.clone() } else { String::new() },
        object: text::cut(finding.object.clone(), TEXT_MAX_BYTES),
    }
}

fn message(finding: &pb::Finding) -> String {
    if is_among(&finding.code, WITH_MESSAGE) {
        return text::cut(finding.message.clone(), TEXT_MAX_BYTES);
    }
    let meaning = finding.code.parse().map_or("", Code::meaning);
    meaning.split_inclusive(". ").next().unwrap_or_default().trim_end().to_owned()
}
