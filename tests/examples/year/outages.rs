//! What the operator has done to hosts, and which failed requests that excuses:
//!
//! - A request through a host that is off or cut off, until [`RETURN`] after it is back.
//! - Any request within [`NOTICE`] after a host was switched off or cut off. That time starts again [`ELECTION`] after the
//!   loss of a manager, or after the return of the quorum.
//! - A request through a host without a daemon, if a server of nginx has ended or was lost since. Such a host is cut off
//!   from the managers, and keeps the routes that it had.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use crate::services::{Host, MANAGERS};

/// A host counts as down after 5 s. The rest is for the news to reach the other hosts.
pub(crate) const NOTICE: Duration = Duration::from_secs(8);
/// How long the managers may take to elect a leader, and the hosts to find a manager that is alive.
pub(crate) const ELECTION: Duration = Duration::from_secs(5);
/// How long a host may take to get its assignment after it is back.
pub(crate) const RETURN: Duration = Duration::from_secs(10);
/// How long after a server of nginx has stopped accepting connections its end may be seen.
pub(crate) const END_SEEN: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    DaemonStopped,
    DaemonKilled,
    PowerOff,
    Partition,
}

impl Fault {
    /// Whether the host's containers can no longer be reached.
    pub(crate) fn hides_tasks(self) -> bool {
        matches!(self, Self::PowerOff | Self::Partition)
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Outage {
    pub(crate) host: Host,
    pub(crate) fault: Fault,
    began: Instant,
    ended: Option<Instant>,
}

impl Outage {
    /// Whether the host was away, or had not yet caught up, at some moment of this time.
    fn overlaps(&self, time: &Range<Instant>) -> bool {
        self.began <= time.end && self.ended.is_none_or(|ended| time.start <= ended + RETURN)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Excuse {
    EntryAway,
    NotNoticed,
    OldRoutes,
}

impl Excuse {
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::EntryAway => "through a host that was off or cut off",
            Self::NotNoticed => "before the loss of another host was noticed",
            Self::OldRoutes => "through a host without a daemon, after nginx had moved",
        }
    }
}

/// In the order in which they began.
#[derive(Debug, Default)]
pub(crate) struct Outages(Vec<Outage>);

impl Outages {
    pub(crate) fn begin(&mut self, host: Host, fault: Fault) {
        self.0.push(Outage { host, fault, began: Instant::now(), ended: None });
    }

    pub(crate) fn end(&mut self, host: Host) {
        for outage in self.0.iter_mut().filter(|outage| outage.host == host) {
            outage.ended.get_or_insert_with(Instant::now);
        }
    }

    pub(crate) fn present(&self) -> Vec<Outage> {
        self.0.iter().filter(|outage| outage.ended.is_none()).copied().collect()
    }

    pub(crate) fn is_well(&self, host: &str) -> bool {
        self.present().iter().all(|outage| outage.host != host)
    }

    /// Why a request through `entry` may have failed. `nginx_ends` has the times at which servers were seen to end.
    pub(crate) fn excuse(&self, entry: Host, request: &Range<Instant>, nginx_ends: &[Instant]) -> Option<Excuse> {
        let own = || self.0.iter().filter(|outage| outage.host == entry && outage.overlaps(request));
        let losses = || self.0.iter().filter(|outage| outage.fault.hides_tasks() && outage.began <= request.end);
        let has_old_routes = |own: &Outage| {
            nginx_ends.iter().any(|end| (own.began..request.end + END_SEEN).contains(end))
                || losses().any(|loss| own.began <= self.noticed(loss) && loss.overlaps(request))
        };
        if own().any(|outage| outage.fault.hides_tasks()) {
            Some(Excuse::EntryAway)
        } else if losses().any(|loss| request.start <= self.noticed(loss)) {
            Some(Excuse::NotNoticed)
        } else {
            own().any(has_old_routes).then_some(Excuse::OldRoutes)
        }
    }

    /// When every host must know of this loss.
    fn noticed(&self, loss: &Outage) -> Instant {
        let of_managers = || self.0.iter().filter(|outage| MANAGERS.contains(&outage.host));
        let mut noticed = loss.began + NOTICE;
        for outage in of_managers() {
            let is_away =
                |other: &Outage| other.began < outage.began && other.ended.is_none_or(|ended| outage.began < ended);
            // The operator ends the outage of a second manager first.
            let quorum =
                if of_managers().any(is_away) { outage.ended.unwrap_or_else(Instant::now) } else { outage.began };
            if outage.began <= noticed {
                noticed = noticed.max(quorum + ELECTION + NOTICE);
            }
        }
        noticed
    }
}
