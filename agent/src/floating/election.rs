//! The election for one floating address: decides when this host takes, keeps and releases it. It has no effects.
//!
//! Time is counted in rounds, not by the clock. A process that was suspended has heard nothing meanwhile, and must not
//! conclude that the address is free.

use shoal_common::{MacAddr, floating::Duty};
use std::time::Duration;

pub(super) const ROUND: Duration = Duration::from_millis(500);

/// The designated holder takes the address after this many rounds in which no other machine used it. That covers three probes.
const HOLDER_TAKES: u32 = 4;
/// The standby takes the address after this many silent rounds. Its extra wait lets a new assignment reach both hosts.
const STANDBY_TAKES: u32 = 9;
/// The rounds between announcements. Switches limit the rate of ARP, so the standby probes only after it misses one.
const ANNOUNCE_EVERY: u32 = 2;
/// The rounds between renewals, which is well within the address's lifetime in the kernel.
const RENEW_EVERY: u32 = 4;
/// The rounds between the holder's probes. A machine outside the cluster reveals that it has the address only if asked.
const PROBE_EVERY: u32 = 10;
/// A conflict is over after this many rounds in which no other machine used the address.
const CALM: u32 = 4;
/// The round of a conflict in which the holder with the higher MAC address gives way. A standby gives way at once.
const TIE_BREAK: u32 = 4;
/// The round of a conflict in which any holder gives way. A Shoal host would have yielded by then, so the other machine is
/// outside the cluster.
const GIVE_UP: u32 = 12;
/// For this many rounds, a host that takes over does not give way. The former holder has given up by then.
const INSISTS: u32 = 2 * GIVE_UP;

/// What this host knows about one address at the beginning of a round.
#[derive(Debug, Clone, Copy)]
pub(super) struct Facts {
    pub(super) duty: Duty,
    /// Whether this host's kernel has the address.
    pub(super) has_it: bool,
    pub(super) own: MacAddr,
    /// Another machine that has used the address since the last round.
    pub(super) rival: Option<MacAddr>,
    /// Whether another machine has announced the address since the last round, as a failover agent does each second.
    pub(super) is_announced: bool,
}

/// What to do in one round, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Op {
    /// Adds the address, or restarts its lifetime in the kernel.
    Renew,
    Release,
    Announce,
    Probe,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Election {
    duty: Option<Duty>,
    /// Rounds since another machine last used the address, or since this host became its holder or standby.
    silent: u32,
    /// Rounds since this host took or found the address.
    held: u32,
    /// Rounds since a conflict began; 0 if there is none.
    contested: u32,
    /// Rounds for which this host still insists on the address.
    insists: u32,
}

impl Election {
    pub(super) fn round(&mut self, facts: Facts) -> Vec<Op> {
        // Start over if this host has changed its role or lost the address: no probe has confirmed yet that it is free.
        if self.duty != Some(facts.duty) || (self.held > 0 && !facts.has_it) {
            // The managers turn a takeover into holding as soon as this host reports the address.
            let insists = match facts.duty {
                Duty::TakeOver if self.duty != Some(Duty::TakeOver) => INSISTS,
                Duty::TakeOver | Duty::Hold => self.insists,
                Duty::StandBy => 0,
            };
            *self = Self { duty: Some(facts.duty), insists, ..Self::default() };
        }
        self.insists = self.insists.saturating_sub(1);
        self.silent = if facts.rival.is_some() { 0 } else { self.silent.saturating_add(1) };
        // The managers only know that a silent host may have the address. A machine that merely answers is no such host.
        let takes_over = self.insists > 0 && facts.is_announced;
        let (takes, probes) = match facts.duty {
            Duty::Hold | Duty::TakeOver => (self.silent >= HOLDER_TAKES || takes_over, true),
            Duty::StandBy => (self.silent >= STANDBY_TAKES, self.silent >= ANNOUNCE_EVERY),
        };
        if facts.has_it || takes { self.hold(facts) } else { Vec::from_iter(probes.then_some(Op::Probe)) }
    }

    fn hold(&mut self, Facts { duty, own, rival, .. }: Facts) -> Vec<Op> {
        let is_contested = rival.is_some() || (self.contested > 0 && self.silent < CALM);
        self.contested = if is_contested { self.contested + 1 } else { 0 };
        let loses = |rival| duty == Duty::StandBy || self.contested >= if rival < own { TIE_BREAK } else { GIVE_UP };
        if self.insists == 0 && rival.is_some_and(loses) {
            *self = Self { duty: Some(duty), ..Self::default() };
            return vec![Op::Release];
        }
        let round = self.held;
        self.held = self.held.wrapping_add(1);
        let due = [
            (Op::Renew, round.is_multiple_of(RENEW_EVERY)),
            (Op::Announce, round.is_multiple_of(ANNOUNCE_EVERY)),
            (Op::Probe, is_contested || self.held.is_multiple_of(PROBE_EVERY)),
        ];
        due.into_iter().filter_map(|(op, is_due)| is_due.then_some(op)).collect()
    }
}

#[cfg(test)]
mod tests;
