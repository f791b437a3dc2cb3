//! The law of confinement: whatever a user of one team calls, nothing of another team changes, no answer names what she
//! may not see, and nothing of hers gets a hold on what is not hers.
//!
//! Her calls pass the real gate, handlers and log. They are drawn from all calls of the `.proto` files, so a new call or
//! field joins by itself. `SHOAL_TEST_HISTORIES` sets the number of histories, and `SHOAL_TEST_FIRST_SEED` the first one.

mod laws;
mod leftovers;
mod requests;
mod teams;

use rand::{SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use shoal_common::user::Right;
use shoal_proto::{Call, Needs};
use std::collections::BTreeSet;
use tonic::Code;

use self::{requests::Requests, teams::Teams};

const CALLS: usize = 500;
/// How many further histories may run until each call has succeeded once.
const SPARE_HISTORIES: u64 = 20;
const GRANTS: [&str; 2] = ["deploy:shop*", "use:apps"];

/// Whether the gate lets a user with `deploy` make the call for some object.
fn is_open(call: Call) -> bool {
    matches!(call.needs(), Needs::Somewhere(right) | Needs::Named(right) if Right::Deploy.includes(right))
}

fn first_seed_and_histories() -> (u64, u64) {
    let number = |name, default: u64| std::env::var(name).map_or(default, |number| number.parse().unwrap());
    (number("SHOAL_TEST_FIRST_SEED", 0), number("SHOAL_TEST_HISTORIES", 2))
}

/// Runs one history, and returns the calls that have succeeded at least once.
async fn history(requests: &Requests, seed: u64, grants: &[&str]) -> Result<BTreeSet<Call>, String> {
    let (teams, mut rng) = (Teams::set(grants).await, StdRng::seed_from_u64(seed));
    let (first, mut succeeded) = (teams.state().await, BTreeSet::new());
    // Calls that take a spec have the most ways to go wrong.
    let with_spec = [Call::ControlCreateService, Call::ControlUpdateService, Call::ControlDeployStack];
    let often = with_spec.into_iter().chain([Call::HostControlCreateContainer, Call::ControlCreateNetwork]);
    // Few of its random requests are valid.
    let often = often.chain([Call::HostControlConnectContainer; 2]);
    let open = Call::ALL.iter().copied().filter(|call| is_open(*call));
    let calls: Vec<Call> =
        open.cycle().take(400).chain(often.cycle().take(210)).chain(Call::ALL.iter().copied()).collect();
    for step in 0..CALLS {
        let call = *calls.choose(&mut rng).unwrap();
        let request = requests.random(call, &first, &mut rng);
        let answer = teams.call(call, &request).await;
        let broken = laws::check(&first, &*teams.state().await, (call, &request), &answer);
        broken.map_err(|law| format!("seed {seed}, step {step}: {law}\n{call:?} {request}\n{answer:?}"))?;
        // The stage has no repository, so a restore ends when it has passed the checks and lists the snapshots.
        let has_passed =
            [Code::Ok, teams::PASSED_ON].contains(&answer.code) || answer.text.contains("its data is unchanged");
        succeeded.extend(has_passed.then_some(call));
    }
    Ok(succeeded)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_changes_and_learns_nothing_of_other_teams() {
    let (first, histories) = first_seed_and_histories();
    // A call that is always refused as invalid is not tested: `requests.rs` needs values for its fields.
    let mut untested: BTreeSet<Call> = Call::ALL.iter().copied().filter(|call| is_open(*call)).collect();
    let requests = Requests::new();
    for seed in first..first + histories + SPARE_HISTORIES {
        let succeeded = history(&requests, seed, &GRANTS).await.unwrap_or_else(|broken| panic!("{broken}"));
        untested.retain(|call| !succeeded.contains(call));
        if seed + 1 >= first + histories && untested.is_empty() {
            return;
        }
    }
    panic!("these calls have never succeeded: {untested:?}");
}

/// A grant that she should not have stands for a check that is missing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_each_planted_fault_breaks_a_law() {
    let requests = Requests::new();
    for planted in ["deploy:bank", "view:*", "use:bank", "mounts:shop*", "capabilities:shop*", "host:shop*", "images"] {
        let (grants, mut caught) = ([&GRANTS[..], &[planted]].concat(), None);
        for seed in 0..SPARE_HISTORIES {
            caught = history(&requests, seed, &grants).await.err();
            if caught.is_some() {
                break;
            }
        }
        let caught = caught.unwrap_or_else(|| panic!("{planted} is not noticed"));
        eprintln!("{planted}: {}", caught.lines().next().unwrap());
    }
}
