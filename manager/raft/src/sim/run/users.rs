//! The users of a run: each asks one manager after another.

use futures::channel::oneshot;
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use super::{Counts, Dice, Net, Scenario, oracle};
use crate::{rt, sim::commands};

impl Scenario {
    /// A user that sends requests to random managers, and repeats an unanswered one with the same id.
    pub(super) fn client(&self, nth: u64, mut dice: Dice) -> oneshot::Receiver<()> {
        let (net, ending, counts) = (self.cluster.net.clone(), Arc::clone(&self.ending), Arc::clone(&self.counts));
        let (tx, rx) = oneshot::channel();
        rt::spawn(async move {
            let mut request = u128::from(nth + 1) << 64;
            while !ending.load(Ordering::Relaxed) {
                rt::sleep(Duration::from_millis(dice.between(1, 120))).await;
                let done = if dice.percent(25) {
                    read(&net, &mut dice).await
                } else {
                    request += 1;
                    write(&net, &mut dice, request).await
                };
                counts.lock().add(done);
            }
            // This fails only if the run has already ended.
            let _ = tx.send(());
        });
        rx
    }
}

async fn write(net: &Net, dice: &mut Dice, request: u128) -> Counts {
    let floor = oracle::floor();
    let mut command = None;
    for _ in 0..3 {
        let members = net.members();
        let Some((_, member)) = dice.pick(&members) else {
            rt::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let command = command.get_or_insert_with(|| commands::any(dice, &member.state().borrow().clone())).clone();
        let work = member.propose(commands::proposal(request, command));
        // The manager may go down before it answers.
        if let Ok(Ok((index, outcome))) = rt::timeout(Duration::from_secs(4), work).await {
            oracle::acknowledged(floor, index, &outcome);
            return Counts { acknowledged: 1, ..Counts::default() };
        }
    }
    Counts { unknown: 1, ..Counts::default() }
}

async fn read(net: &Net, dice: &mut Dice) -> Counts {
    let floor = oracle::floor();
    let members = net.members();
    let Some((_, member)) = dice.pick(&members) else { return Counts::default() };
    match rt::timeout(Duration::from_secs(4), member.read()).await {
        Ok(Ok(state)) => {
            oracle::read(floor, &state);
            Counts { reads: 1, ..Counts::default() }
        }
        Ok(Err(_)) | Err(_) => Counts::default(),
    }
}
