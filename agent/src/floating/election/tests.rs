//! Failover agents on a simulated link, with loss and partitions.

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};

use super::*;
use Duty::{Hold, StandBy, TakeOver};

/// The kernel's lifetime of an address, in rounds.
const LIFETIME: u32 = 2 * shoal_kernel::floating::LIFETIME_SECONDS;
const SEEDS: u64 = 200;

struct Machine {
    mac: MacAddr,
    /// `None` if no failover agent runs there.
    duty: Option<Duty>,
    election: Election,
    /// Rounds until its kernel drops the address.
    lifetime: u32,
    rival: Option<MacAddr>,
    is_announced: bool,
    /// Machines hear those on the same side.
    side: u8,
}

struct Lan {
    machines: Vec<Machine>,
    /// The order in which the machines act within a round.
    order: Vec<usize>,
    loss: f64,
    rng: StdRng,
}

impl Lan {
    fn new(seed: u64, duties: &[Option<Duty>]) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let machine = |duty: &Option<Duty>| Machine {
            mac: MacAddr(rng.random()),
            duty: *duty,
            election: Election::default(),
            lifetime: 0,
            rival: None,
            is_announced: false,
            side: 0,
        };
        let machines = duties.iter().map(machine).collect();
        let mut order = Vec::from_iter(0..duties.len());
        order.shuffle(&mut rng);
        Self { machines, order, loss: 0.0, rng }
    }

    fn holders(&self) -> Vec<usize> {
        (0..self.machines.len()).filter(|nth| self.machines[*nth].lifetime > 0).collect()
    }

    fn arrives(&mut self, from: usize, to: usize) -> bool {
        from != to && self.machines[from].side == self.machines[to].side && !self.rng.random_bool(self.loss)
    }

    /// Returns the holders afterwards.
    fn run(&mut self, rounds: u32) -> Vec<usize> {
        for nth in self.order.repeat(rounds as usize) {
            let machine = &mut self.machines[nth];
            machine.lifetime = machine.lifetime.saturating_sub(1);
            let (has_it, own, rival) = (machine.lifetime > 0, machine.mac, machine.rival.take());
            let is_announced = std::mem::take(&mut machine.is_announced);
            let ops = machine.duty.map(|duty| machine.election.round(Facts { duty, has_it, own, rival, is_announced }));
            ops.into_iter().flatten().for_each(|op| self.apply(nth, op));
        }
        self.holders()
    }

    fn apply(&mut self, nth: usize, op: Op) {
        match op {
            Op::Renew => self.machines[nth].lifetime = LIFETIME,
            Op::Release => self.machines[nth].lifetime = 0,
            Op::Announce => {
                for other in 0..self.machines.len() {
                    if self.arrives(nth, other) {
                        self.machines[other].rival = Some(self.machines[nth].mac);
                        self.machines[other].is_announced = true;
                    }
                }
            }
            Op::Probe => {
                for other in self.holders() {
                    if self.arrives(nth, other) && self.arrives(other, nth) {
                        self.machines[nth].rival = Some(self.machines[other].mac);
                    }
                }
            }
        }
    }

    /// Cuts each machine off from all others until each has the address.
    fn split_and_heal(&mut self) {
        self.machines.iter_mut().zip(0..).for_each(|(machine, side)| machine.side = side);
        let rounds = self.rng.random_range(12..40);
        assert_eq!(self.run(rounds).len(), self.machines.len());
        self.machines.iter_mut().for_each(|machine| machine.side = 0);
    }
}

fn seconds(seconds: u32) -> u32 {
    u32::try_from(Duration::from_secs(seconds.into()).as_millis() / ROUND.as_millis()).unwrap()
}

#[test]
fn the_holder_takes_the_address_in_2_s_and_the_standby_5_s_after_the_holder_is_lost() {
    for seed in 0..SEEDS {
        let mut lan = Lan::new(seed, &[Some(Hold), Some(StandBy)]);
        assert_eq!(lan.run(seconds(2)), [0]);
        for _ in 0..seed {
            assert_eq!(lan.run(1), [0], "seed {seed}");
        }
        (lan.machines[0].duty, lan.machines[0].lifetime) = (None, 0);
        assert_eq!(lan.run(seconds(5)), [1], "seed {seed}");
        // It starts again with the duty that it has stored.
        (lan.machines[0].duty, lan.machines[0].election) = (Some(Hold), Election::default());
        assert!((0..100).all(|_| lan.run(1) == [1]), "seed {seed}");
    }
}

#[test]
fn the_standby_waits_until_the_kernel_of_a_dead_agent_has_dropped_the_address() {
    for seed in 0..SEEDS {
        let mut lan = Lan::new(seed, &[Some(Hold), Some(StandBy)]);
        lan.run(20);
        lan.machines[0].duty = None;
        assert!((0..seconds(15)).all(|_| lan.run(1).len() <= 1), "seed {seed}");
        assert_eq!(lan.holders(), [1], "seed {seed}");
    }
}

#[test]
fn a_new_agent_keeps_the_address_that_it_finds() {
    let mut lan = Lan::new(1, &[Some(Hold), Some(StandBy)]);
    lan.run(20);
    for _ in 0..100 {
        lan.machines[0].election = Election::default();
        assert_eq!(lan.run(1), [0]);
    }
}

#[test]
fn one_host_has_the_address_4_s_after_a_partition_has_healed() {
    let [hold, stand_by] = [Some(Hold), Some(StandBy)];
    for duties in [&[hold, stand_by][..], &[hold, hold], &[hold, hold, stand_by], &[hold, hold, hold]] {
        for seed in 0..SEEDS {
            let mut lan = Lan::new(seed, duties);
            lan.split_and_heal();
            let holders = lan.run(seconds(4));
            assert!(holders.len() == 1 && duties[holders[0]] == hold, "{duties:?}, seed {seed}: {holders:?}");
            assert!((0..100).all(|_| lan.run(1) == holders), "{duties:?}, seed {seed}");
        }
    }
}

#[test]
fn after_any_loss_and_any_duties_one_host_has_the_address() {
    for seed in 0..SEEDS {
        let mut lan = Lan::new(seed, &[Some(StandBy); 3]);
        for _ in 0..20 {
            lan.loss = lan.rng.random();
            let machine = &mut lan.machines[lan.rng.random_range(0..3)];
            (machine.duty, machine.side) =
                (Some(if lan.rng.random() { Hold } else { StandBy }), lan.rng.random_range(0..2));
            let rounds = lan.rng.random_range(1..20);
            lan.run(rounds);
        }
        lan.loss = 0.0;
        lan.machines.iter_mut().for_each(|machine| machine.side = 0);
        assert!(lan.run(seconds(4)).len() <= 1, "seed {seed}");
        let holders = lan.run(seconds(5));
        assert!(holders.len() == 1 && (0..100).all(|_| lan.run(1) == holders), "seed {seed}");
    }
}

#[test]
fn the_loss_of_one_frame_in_twenty_moves_nothing() {
    for seed in 0..SEEDS {
        let mut lan = Lan::new(seed, &[Some(Hold), Some(StandBy)]);
        lan.run(10);
        lan.loss = 0.05;
        assert!((0..1000).all(|_| lan.run(1) == [0]), "seed {seed}");
    }
}

#[test]
fn a_machine_without_an_agent_keeps_its_address_and_gets_it_back_within_12_s() {
    for seed in 0..SEEDS {
        let mut lan = Lan::new(seed, &[Some(Hold), Some(StandBy), None]);
        lan.machines[2].lifetime = 100;
        assert!((0..90).all(|_| lan.run(1) == [2]), "seed {seed}");
        assert_eq!(lan.run(30 + u32::try_from(seed).unwrap()), [0], "seed {seed}");
        lan.machines[2].lifetime = 1000;
        assert_eq!(lan.run(seconds(12)), [2], "seed {seed}");
    }
}

#[test]
fn a_host_takes_over_from_a_failover_agent_and_from_no_other_machine() {
    for seed in 0..SEEDS {
        let mut lan = Lan::new(seed, &[Some(Hold), Some(StandBy)]);
        lan.run(20 + u32::try_from(seed).unwrap());
        lan.machines[1].duty = Some(TakeOver);
        assert_eq!(lan.run(seconds(8)), [1], "seed {seed}");

        let mut lan = Lan::new(seed, &[None, Some(TakeOver)]);
        lan.machines[0].lifetime = 1000;
        assert!((0..100).all(|_| lan.run(1) == [0]), "seed {seed}");
    }
}
