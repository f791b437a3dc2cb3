//! Finds out at which addresses servers reach each other, before any of them enters a cluster.

use futures::future::{join_all, try_join_all};
use ipnet::IpNet;
use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use super::{
    Error,
    address::{self, Trial, Way},
    probe::{Attempt, Probe},
    server::Server,
};
use crate::endpoint::Attendance;

/// Returns the address that each server of a new cluster advertises. `None` leaves the choice to its daemon.
pub(super) async fn of_new_cluster(
    servers: &[&Server],
    subnet: Option<IpNet>,
    attendance: Attendance,
) -> Result<Vec<Option<IpAddr>>, Error> {
    let (facts, others) = (Vec::from_iter(servers.iter().map(|it| &it.facts)), &servers[1..]);
    if others.is_empty() {
        return Ok(vec![address::untried(&facts, subnet)]);
    }
    let mut probes = start(servers, attendance).await?;
    let (first, of_others) = probes.split_first_mut().expect("each server has a probe");
    let candidates = first.hello.advertised.map_or_else(|| address::candidates(&facts, subnet), |ip| vec![ip]);
    let attempt = |ip| Attempt { to: SocketAddr::new(ip, first.hello.port), token: Some(first.hello.token) };
    let attempts = Vec::from_iter(candidates.into_iter().map(attempt));
    let mut trials = towards(&attempts, others, of_others, subnet).await?;
    back(&mut trials, first, of_others).await.map_err(|error| failed(servers[0], &error))?;
    join_all(probes.into_iter().map(Probe::end)).await;

    let Some(best) = address::best(&trials) else {
        let (why, port) = (failures(&trials, others), attempts.first().map_or(0, |it| it.to.port()));
        return Err(servers[0].refused(format!(
            "has no address that all other servers reach, so no cluster was created:{why}\n\
             Open TCP port {port} between the servers, and run this command again"
        )));
    };
    warn(best, others, attendance);
    Ok([Some(best.manager)].into_iter().chain(advertised(best)).collect())
}

/// Returns the address that each server advertises when it joins this manager. `advice` ends the error if one does not reach it.
pub(super) async fn of_joining(
    servers: &[&Server],
    manager: SocketAddr,
    subnet: Option<IpNet>,
    advice: &str,
    attendance: Attendance,
) -> Result<Vec<Option<IpAddr>>, Error> {
    if servers.is_empty() {
        return Ok(Vec::new());
    }
    let mut probes = start(servers, attendance).await?;
    let trials = towards(&[Attempt { to: manager, token: None }], servers, &mut probes, subnet).await?;
    join_all(probes.into_iter().map(Probe::end)).await;
    let Some(best) = address::best(&trials) else {
        return Err(Error::Unreached(format!(
            "no server has joined, because not all reach the cluster's manager:{}\n\
             Connect them to its network, and open TCP port {} between them{advice}",
            failures(&trials, servers),
            manager.port()
        )));
    };
    warn(best, servers, attendance);
    Ok(advertised(best).collect())
}

async fn start(servers: &[&Server], attendance: Attendance) -> Result<Vec<Probe>, Error> {
    attendance.note("trying the servers' addresses");
    let mut probes = Vec::new();
    // One after the other, because an ssh that shares no login may have questions for the user.
    for server in servers {
        probes.push(Probe::start(&server.login).await.map_err(|error| failed(server, &error))?);
    }
    Ok(probes)
}

/// Has each server make the attempts, and returns a trial for each attempt.
async fn towards(
    attempts: &[Attempt],
    servers: &[&Server],
    probes: &mut [Probe],
    subnet: Option<IpNet>,
) -> Result<Vec<Trial>, Error> {
    let mut connecting = Vec::new();
    for (server, probe) in servers.iter().zip(probes) {
        connecting.push(async move {
            let outcomes = probe.connect(attempts).await.map_err(|error| failed(server, &error))?;
            let way = |source| {
                let own = probe.hello.advertised.or(address::of_other(&server.facts, Some(source), subnet));
                Way { own: own.unwrap_or(source), no_way_back: None }
            };
            Ok::<_, Error>(Vec::from_iter(outcomes.into_iter().map(|outcome| outcome.map(way))))
        });
    }
    let of_servers = try_join_all(connecting).await?;
    let trial = |(index, attempt): (usize, &Attempt)| Trial {
        manager: attempt.to.ip(),
        ways: of_servers.iter().map(|ways| ways[index].clone()).collect(),
    };
    Ok(attempts.iter().enumerate().map(trial).collect())
}

/// Has the first server connect to the addresses that the others would advertise.
async fn back(trials: &mut [Trial], first: &mut Probe, others: &[Probe]) -> io::Result<()> {
    let (mut ways, mut attempts) = (Vec::new(), Vec::new());
    for trial in trials.iter_mut().filter(|trial| trial.works()) {
        for (way, other) in trial.ways.iter_mut().flatten().zip(others) {
            attempts.push(Attempt { to: SocketAddr::new(way.own, other.hello.port), token: Some(other.hello.token) });
            ways.push(way);
        }
    }
    ways.into_iter().zip(first.connect(&attempts).await?).for_each(|(way, outcome)| way.no_way_back = outcome.err());
    Ok(())
}

fn advertised(trial: &Trial) -> impl Iterator<Item = Option<IpAddr>> {
    trial.ways.iter().flatten().map(|way| Some(way.own))
}

fn warn(best: &Trial, servers: &[&Server], attendance: Attendance) {
    for (way, server) in best.ways.iter().flatten().zip(servers) {
        if let Some(why) = &way.no_way_back {
            attendance.note(&format!("warning: the first server does not reach {} at {}: {why}", server.to, way.own));
        }
    }
}

/// A line for each trial that has failed, with the first server that it has failed for.
fn failures(trials: &[Trial], servers: &[&Server]) -> String {
    let line = |trial: &Trial| {
        let mut failed = trial.ways.iter().zip(servers).filter_map(|(way, it)| Some((way.as_ref().err()?, it)));
        let (why, server) = failed.next()?;
        let more = Some(failed.count()).filter(|more| *more > 0).map(|more| format!(" (and from {more} more)"));
        Some(format!("\n    {} from {}{}: {why}", trial.manager, server.to, more.unwrap_or_default()))
    };
    trials.iter().filter_map(line).collect()
}

fn failed(server: &Server, error: &io::Error) -> Error {
    server.refused(format!("cannot try addresses: {error}"))
}
