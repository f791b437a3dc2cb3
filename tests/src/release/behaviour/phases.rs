//! Takes all cases through their phases, side by side in one lab.
//!
//! No wait shows that a task does *not* come back. So one more service, the clock, gets each kind of fault after the cases.
//! Once it has recovered twice, every task that recovers has had the time for it, however slow the machine is.

use std::{path::Path, sync::Mutex, thread, time::Instant};

use anyhow::Context as _;

use super::{
    case::{Case, Fault, Phase},
    clusters,
    process::Process,
    project::Project,
};
use crate::{Lab, release::cluster::User};

/// More deploys at once would delay the heartbeats on a machine with two cores.
const CASES_AT_ONCE: usize = 10;

/// Its health check notices a hang later than those of the cases.
const CREATE_CLOCK: &str = "service create --detach --no-resolve-image --name clock --constraint node.labels.movable==true \
                            --health-cmd healthy --health-interval 3s --health-retries 2 app";
const CLOCK: &str = "clock-";

/// Runs the first phase with `first`, and the others with `then`. If those differ, the hosts are upgraded in between.
pub(super) fn run<'a>(cases: &'a [Case], first: &Path, then: &Path) -> anyhow::Result<Vec<Project<'a>>> {
    let lab = clusters::start(first)?;
    let projects = run_in(cases, User { lab: &lab, program: first }, User { lab: &lab, program: then });
    let projects = projects.inspect_err(|_| lab.print_logs())?;
    lab.down()?;
    Ok(projects)
}

fn run_in<'a>(cases: &'a [Case], first: User<'_>, then: User<'_>) -> anyhow::Result<Vec<Project<'a>>> {
    let lab = first.lab;
    let projects = cases.iter().map(|case| Project::create(lab, case)).collect::<anyhow::Result<Vec<_>>>()?;
    let (mut apart, mut together): (Vec<_>, Vec<_>) = projects.into_iter().partition(|it| it.case.is_apart());
    first.run("m1", CREATE_CLOCK)?.success()?;
    both(
        || go_through(&mut apart, first, Phase::First, 1),
        || go_through(&mut together, first, Phase::First, CASES_AT_ONCE),
    )?;
    mark_tasks(&mut apart, lab);
    mark_tasks(&mut together, lab);
    if first.program != then.program {
        clusters::upgrade(then)?;
    }
    both(|| go_through(&mut apart, then, Phase::Again, 1), || later_phases(&mut together, then))?;
    together.append(&mut apart);
    Ok(together)
}

fn later_phases(projects: &mut [Project<'_>], user: User<'_>) -> anyhow::Result<()> {
    let lab = user.lab;
    go_through(projects, user, Phase::Again, CASES_AT_ONCE)?;

    mark_tasks(projects, lab);
    go_through(projects, user, Phase::Fault, CASES_AT_ONCE)?;
    let clock = recover(lab, Process::next(lab, CLOCK, &[])?, Fault::Hangs)?;
    let clock = recover(lab, clock, Fault::EndsWith0)?;
    go_through(projects, user, Phase::Recovered, CASES_AT_ONCE)?;

    mark_tasks(projects, lab);
    clusters::lose_host(user)?;
    recover(lab, Process::next(lab, CLOCK, &[clock])?, Fault::EndsWith0)?;
    go_through(projects, user, Phase::Lost, CASES_AT_ONCE)
}

/// Returns the clock's next task.
fn recover(lab: &Lab, clock: Process, fault: Fault) -> anyhow::Result<Process> {
    clock.suffer(fault)?;
    Process::next(lab, CLOCK, &[clock])
}

fn mark_tasks(projects: &mut [Project<'_>], lab: &Lab) {
    projects.iter_mut().for_each(|project| project.mark_tasks(lab));
}

fn go_through(projects: &mut [Project<'_>], user: User<'_>, phase: Phase, at_once: usize) -> anyhow::Result<()> {
    let (begin, count) = (Instant::now(), projects.len());
    let waiting = Mutex::new(projects.iter_mut());
    let next = || waiting.lock().expect("nothing panics with this lock").next();
    let work = || {
        std::iter::from_fn(next)
            .try_for_each(|project| project.go_through(user, phase).with_context(|| project.case.name.clone()))
    };
    thread::scope(|scope| Vec::from_iter((0..at_once).map(|_| scope.spawn(work))).into_iter().try_for_each(join))?;
    eprintln!("{phase:?}: {count} cases took {} s", begin.elapsed().as_secs());
    Ok(())
}

fn both(
    one: impl FnOnce() -> anyhow::Result<()> + Send,
    other: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    thread::scope(|scope| {
        let one = scope.spawn(one);
        other().and(join(one))
    })
}

fn join(thread: thread::ScopedJoinHandle<'_, anyhow::Result<()>>) -> anyhow::Result<()> {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
