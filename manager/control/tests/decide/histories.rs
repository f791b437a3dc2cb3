//! What restores bring back, in random histories whose volumes have content. Hosts fail, clocks run ahead, slots share a
//! volume, services gain volumes or are removed and created again, and repositories are pruned.
//!
//! After each step:
//!
//! - a restore without `--snapshot` would give each volume the last content that was saved of it, and no reader's restore
//!   would touch the writer's volume;
//! - the last content that was saved of any data is still in a repository.
//!
//! Now and then: if `doctor` has nothing to say of snapshots, each slot with a schedule survives the loss of any one host.

mod cases;
mod world;

use shoal_common::{
    NodeId,
    node::{Availability, Liveness},
    snapshot::SnapshotId,
    user::Principal,
};
use shoal_control::snapshots::protection;
use shoal_state::{SnapshotChange, Upkeep, violations};
use std::{collections::BTreeSet, time::Duration};

use crate::{
    lab::Lab,
    seeded::{Random, run_all},
};
use world::{DAY, Fault, MINUTE, World, mount, slot};

const HOSTS: u64 = 3;
const STEPS: usize = 50;
/// The writers come first.
const SERVICES: [(&str, &[&str], Option<Duration>); 5] = [
    ("db", &["rows:/data", "log:/log"], Some(MINUTE)),
    ("staging", &["copy:/data"], None),
    ("shop", &["files:/files", "carts:/carts"], Some(MINUTE)),
    ("admin", &["files:/files"], None),
    ("web", &["files:/files:ro"], Some(DAY)),
];

fn step(world: &mut World, random: &mut Random) {
    let (name, node) = (SERVICES[random.below(SERVICES.len())].0, 1 + random.below(HOSTS as usize) as u64);
    let is_whole = |world: &World, name| {
        !world.lab.running(world.id(name)).is_empty() && world.state().snapshot_source(&slot(name)).is_ok()
    };
    match random.below(24) {
        0 => world.lab.liveness(node, Liveness::Down),
        1..=2 => world.lab.ready(),
        3..=6 if name != "web" => world.write(name),
        7..=9 => {
            world.skew = MINUTE * [0, 120][random.below(2)];
            world.change(SnapshotChange::RequestSnapshot { slots: vec![slot(name)] });
            world.wait(2);
        }
        10..=11 => world.choose(Principal::Root, name, None, None).iter().for_each(|it| world.request(name, it)),
        12 if !world.stored.is_empty() => {
            let any = &world.stored[random.below(world.stored.len())];
            let choice = world.choose(Principal::Root, name, Some(&any.listed.snapshot.id), Some(any.service.as_str()));
            choice.iter().for_each(|it| world.request(name, it));
        }
        13 if is_whole(world, "db") => {
            world.remove("db");
            world.create(SERVICES[0].0, SERVICES[0].1, SERVICES[0].2);
        }
        14 if world.lab.service(world.id("db")).spec.container.mounts.len() == 2 => {
            let cache = mount(&format!("cache{}:/cache", world.state().applied));
            world.lab.update(world.id("db"), |spec| spec.container.mounts.push(cache));
            world.lab.settle();
        }
        15 => world.lab.pass(2 * DAY),
        16 => world.lab.pass(MINUTE),
        17 => world.set_up(),
        18 => {
            let availability = [Availability::Active, Availability::Pause][random.below(2)];
            (1..=HOSTS).filter(|other| *other != node).for_each(|other| world.lab.availability(other, availability));
        }
        19 => world.lead(),
        20 => world.work(),
        _ => world.wait(4),
    }
}

fn restores_are_right(world: &World) -> Result<(), String> {
    violations(world.state()).pop().map_or(Ok(()), Err)?;
    for last in world.last_saved.values() {
        if !world.stored.iter().any(|it| it.volumes.values().any(|content| content == last)) {
            return Err(format!("a prune has deleted the last snapshot of {last:?}"));
        }
    }
    for (name, ..) in SERVICES {
        let (present, choice) = (world.contents(name), world.choose(Principal::Root, name, None, None));
        let own = world.stored.iter().filter(|it| it.service.as_str() == name).flat_map(|it| it.volumes.values());
        let has_other_data = own.clone().any(|old| present.values().all(|it| it.origin != old.origin));
        let choice = match choice {
            Ok(_) if name == "web" => return Err("a reader would restore the writer's volume".to_owned()),
            Ok(choice) => choice,
            Err(why) if name == "web" || (has_other_data && asks_for_a_choice(&why)) => continue,
            Err(why) if wanted(world, name).is_empty() && why.contains("no ") => continue,
            Err(why) => return Err(format!("{name} cannot be restored: {why}")),
        };
        for volume in wanted(world, name) {
            let (volume, parts) = (volume.parse().unwrap(), &choice.plan.parts);
            let got =
                parts.iter().find_map(|it| Some(world.find(&it.snapshot.id)?.volumes[it.directories.get(&volume)?]));
            let last = world.last_saved.get(&present[&volume].origin).copied();
            if got != last {
                return Err(format!("{volume} of {name} would get {got:?}, and {last:?} was saved last"));
            }
        }
    }
    Ok(())
}

fn asks_for_a_choice(refusal: &str) -> bool {
    refusal.contains("several histories") || refusal.contains("which was at its path")
}

/// The volumes that have been saved: the lost ones, or all if none is lost.
fn wanted(world: &World, name: &str) -> BTreeSet<String> {
    let (state, slot) = (world.state(), slot(name));
    let is_any_lost = state.snapshot_data(&slot).any(|(_, data, _)| !state.is_up(data.node));
    let volumes = state.snapshot_data(&slot).filter(|(_, data, _)| is_any_lost != state.is_up(data.node));
    let saved =
        volumes.filter(|(_, data, _)| world.last_saved.contains_key(&world.content_of(data.instance.unwrap()).origin));
    saved.map(|(name, ..)| name.to_string()).collect()
}

/// `doctor` reports hosts that are down, tasks that wait, failed checks, and each gap.
fn is_doctor_silent(world: &World) -> bool {
    let state = world.state();
    let has_gap = |name| protection::gap(state, &slot(name)).is_some();
    let has_failed = state.snapshots.repositories.values().any(|it| it.attempt(Upkeep::Check).error.is_some());
    let is_busy = state.snapshots.slots.values().any(|it| it.order.is_some() || it.restore_request.is_some());
    state.nodes.values().all(|node| node.liveness == Liveness::Ready)
        && SERVICES.iter().all(|(name, ..)| !world.lab.running(world.id(name)).is_empty())
        && !is_busy
        && (world.fault == Some(Fault::DoctorIsSilent)
            || !(has_failed || SERVICES.iter().any(|(name, _, every)| every.is_some() && has_gap(name))))
}

/// The user restores each writer that has lost data. Asked for a choice, the user names the slot's newest snapshot.
fn survives_loss_of(world: &World, node: NodeId) -> Result<(), String> {
    let mut after = world.fork();
    after.lab.liveness(node.0, Liveness::Down);
    let lost = SERVICES.iter().filter(|(name, _, every)| every.is_some() && world.host_of(name) == Some(node));
    for (name, ..) in lost.clone().filter(|(name, ..)| *name != "web") {
        let newest = after.state().snapshots.slots.get(&slot(name)).and_then(|it| Some(it.newest.clone()?.0.id));
        let had = after.contents(name);
        let expected = Vec::from_iter(had.values().map(|it| after.last_saved.get(&it.origin).copied()));
        let restored = restore_patiently(&mut after, name, None);
        // An update that has waited for a host may now add a volume, so only the former ones are compared.
        let got = Vec::from_iter(had.keys().map(|volume| after.contents(name).get(volume).copied()));
        match restored {
            Ok(_) if got == expected => {}
            Ok(_) => return Err(format!("{name} has {got:?} after the loss of {node}, and not {expected:?}")),
            Err(why) if asks_for_a_choice(&why) => drop(restore_patiently(&mut after, name, newest.as_ref())?),
            Err(why) => return Err(format!("{name} does not survive the loss of {node}: {why}")),
        }
    }
    after.lab.pass(10 * MINUTE);
    after.wait(6);
    match lost.clone().find(|(name, ..)| after.lab.running(after.id(name)).iter().all(|it| it.node == Some(node))) {
        Some((name, ..)) => {
            Err(format!("{name} does not run after the loss of {node}: {:?}", after.lab.reasons(after.id(name))))
        }
        None => Ok(()),
    }
}

/// The leader may log the claim of a new volume during a restore. That restore is then refused, and the user repeats it.
fn restore_patiently(world: &mut World, name: &str, snapshot: Option<&SnapshotId>) -> Result<String, String> {
    match world.restore(name, snapshot, None) {
        Err(why) if why.contains("changed meanwhile") => world.restore(name, snapshot, None),
        result => result,
    }
}

/// Returns how often all hosts could be lost.
fn run(seed: u64, fault: Option<Fault>) -> Result<usize, String> {
    let (mut world, mut random, mut losses) = (World::new(Lab::new(HOSTS)), Random(seed), 0);
    SERVICES.iter().for_each(|(name, mounts, every)| world.create(name, mounts, *every));
    world.fault = fault;
    for nth in 0..STEPS {
        step(&mut world, &mut random);
        let at = |why| format!("step {nth}: {why}");
        restores_are_right(&world).map_err(at)?;
        if random.below(5) == 0 && is_doctor_silent(&world) {
            (1..=HOSTS).try_for_each(|node| survives_loss_of(&world, NodeId(node))).map_err(at)?;
            losses += 1;
        }
    }
    Ok(losses)
}

#[test]
fn a_restore_gives_each_volume_its_last_saved_content() {
    let (histories, losses) = run_all(&[53, 70, 369, 599], 8, |seed| run(seed, None));
    assert!(losses > histories, "doctor was silent only {losses} times");
}

#[test]
fn slow_planted_faults_are_caught() {
    for (fault, said) in [
        (Fault::SortsByClock, "was saved last"),
        (Fault::IgnoresOtherSlots, "cannot be restored"),
        (Fault::PrunesByNameAndClock, "a prune has deleted"),
        (Fault::DoctorIsSilent, "the loss of"),
    ] {
        assert!((0..60).any(|seed| run(seed, Some(fault)).is_err_and(|why| why.contains(said))), "{fault:?}");
    }
}
