//! Answers a deploy's questions about its ports, and tries again those that this host has yielded.

use shoal_common::{
    ServiceId,
    assignment::Assignment,
    port::{PublishMode, PublishedPort},
    task::DesiredState,
};
use shoal_plan::{Listener, firewall::ClosedPorts};
use shoal_proto::pb;
use std::collections::{BTreeMap, BTreeSet};
use tokio::task::spawn_blocking;

use super::{Due, Reconciler};
use crate::{
    network_check::{PortAnswers, PortQuestion},
    resolver::{self, PortError},
    yielded::{self, Claim, Holder, Yields},
};

type Obstacles = BTreeMap<Listener, PortError>;

impl Reconciler {
    pub(super) async fn answer_ports(&mut self, questions: &[PortQuestion], tries_again: bool) -> PortAnswers {
        self.pass(Due::These(BTreeSet::new())).await;
        let (assignment, yielded) = (self.planned.clone(), self.host.yielded().clone());
        let claims = claims(&assignment, questions);
        let mut unheld = BTreeSet::from_iter(claims.iter().flatten().flatten().copied());
        // A task that has failed for want of its port may have no replacement here yet.
        let services = BTreeSet::from_iter(questions.iter().map(|it| it.service));
        let is_of_tasks = |(holder, _): &&Claim| matches!(holder, Holder::Tasks(of, _) if services.contains(of));
        unheld.extend(yielded.now().keys().filter(is_of_tasks));
        unheld.retain(|(_, listener)| !self.ports.is_open(listener));

        let (run_dir, listeners) = (self.host.run_dir().to_owned(), Vec::from_iter(unheld.iter().map(|it| it.1)));
        let Ok(obstacles) = spawn_blocking(move || resolver::obstacles(&run_dir, &listeners)).await else {
            return PortAnswers::default();
        };
        if tries_again {
            yielded.change(|yields| try_again(yields, &unheld, &obstacles));
        }
        let yields = yielded.now().clone();
        let is_pending = |claim: &Claim| {
            let is_decided = yields.contains_key(claim) || obstacles.get(&claim.1).is_some_and(PortError::is_elsewhere);
            !is_decided && self.ports.is_wanted(&claim.1)
        };
        let is_pending = unheld.iter().any(is_pending);
        if is_pending {
            self.ports.ask_again();
        }
        let asked = Vec::from_iter(claims.iter().flatten().flatten().map(|(_, listener)| *listener));
        let closed = if is_pending { Vec::new() } else { self.closed_now(&asked).await };
        let answers = (0..).zip(&claims).map(|(question, claims)| pb::PortAnswer {
            question,
            opening: opening(claims.as_deref().unwrap_or_default(), &closed),
            ..answer(claims.as_deref().unwrap_or_default(), &yields, &obstacles)
        });
        let says_something =
            |it: &pb::PortAnswer| *it != pb::PortAnswer { question: it.question, ..Default::default() };
        PortAnswers {
            answers: Some(answers.filter(says_something).collect()),
            is_assigned: claims.iter().all(Option::is_some),
            is_pending,
        }
    }
}

/// The sockets that each port needs on this host. `None` if the assignment does not have the port yet.
fn claims(assignment: &Assignment, questions: &[PortQuestion]) -> Vec<Option<Vec<Claim>>> {
    let published = yielded::published(assignment);
    let mut of_tasks = BTreeMap::<_, Vec<Claim>>::new();
    for task in assignment.tasks.values().filter(|task| task.desired == DesiredState::Running) {
        let holder = Holder::Tasks(task.service, task.spec_version);
        for port in &task.ports {
            let own = of_tasks.entry((task.service, port.protocol, port.container_port)).or_default();
            own.extend(yielded::listeners(port).map(|listener| (holder, listener)));
        }
    }
    let has_proxy = assignment.node.as_ref().is_some_and(|node| node.proxy.is_some());
    let is_routed = |id: &ServiceId| has_proxy || assignment.ingress.get(id).is_some_and(|row| row.routes.is_some());
    let of = |&PortQuestion { service, port, is_of_proxy }: &PortQuestion| {
        let (host_port, protocol) = (port.published.unwrap_or(0), port.protocol);
        let on_host = PublishedPort { host_ip: port.host_ip, host_port, container_port: port.target, protocol };
        let held_by = |holder| {
            let own = yielded::listeners(&on_host).map(|listener| (holder, listener));
            Vec::from_iter(own.filter(|claim| published.contains(claim)))
        };
        match port.mode {
            _ if is_of_proxy => is_routed(&service).then(|| held_by(Holder::Proxy)),
            PublishMode::Ingress => Some(held_by(Holder::Service(service))).filter(|own| !own.is_empty()),
            PublishMode::Host => {
                let own = of_tasks.get(&(service, protocol, port.target)).into_iter().flatten();
                Some(own.filter(|(_, it)| host_port == 0 || it.at.port() == host_port).copied().collect())
            }
        }
    };
    questions.iter().map(of).collect()
}

/// Yields each of these ports that another program has now, and takes back the others.
fn try_again(yields: &mut Yields, claims: &BTreeSet<Claim>, obstacles: &Obstacles) {
    for claim in claims {
        match obstacles.get(&claim.1) {
            Some(PortError::Taken(_, owner)) => yields.insert(*claim, owner.clone()),
            Some(PortError::Own(..) | PortError::Elsewhere(_)) | None => yields.remove(claim),
        };
    }
}

/// What this host says about one port, which needs these sockets.
fn answer(claims: &[Claim], yields: &Yields, obstacles: &Obstacles) -> pb::PortAnswer {
    let owner = |claim: &Claim| match obstacles.get(&claim.1) {
        Some(PortError::Own(_, owner)) if claim.0 != Holder::Proxy => Some(owner),
        Some(PortError::Own(..) | PortError::Taken(..) | PortError::Elsewhere(_)) | None => yields.get(claim),
    };
    pb::PortAnswer {
        is_absent: claims.iter().all(|claim| obstacles.get(&claim.1).is_some_and(PortError::is_elsewhere)),
        taken_by: claims.iter().find_map(owner).cloned().unwrap_or_default(),
        ..Default::default()
    }
}

/// The commands that open the host's firewall for one port. Empty if it is open, or only for the host itself.
fn opening(claims: &[Claim], closed: &[ClosedPorts]) -> String {
    let ports = Vec::from_iter(claims.iter().filter_map(|(_, listener)| listener.port_for_others()));
    let closes = |it: &&ClosedPorts| {
        ports.iter().any(|(ip, transport, _, port)| {
            it.closure.certain.contains(ip) && it.transport == *transport && it.ports.contains(port)
        })
    };
    Vec::from_iter(closed.iter().filter(closes).map(ClosedPorts::opening)).join(" && ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::SERVICE;
    use shoal_common::port::Protocol;

    #[test]
    fn a_command_takes_back_only_a_free_port_of_its_own_service() {
        let at = |port| Listener { transport: Protocol::Tcp, at: ([0, 0, 0, 0], port).into() };
        let [freed, kept, new, own, astray] = [1, 2, 3, 4, 5].map(|port| (Holder::Service(SERVICE), at(port)));
        let of_other = (Holder::Service(ServiceId(99)), at(6));
        let mut yields = Yields::from([freed, kept, of_other].map(|claim| (claim, "old".to_owned())));
        let obstacles = Obstacles::from([
            (kept.1, PortError::Taken(kept.1, "sshd".to_owned())),
            (new.1, PortError::Taken(new.1, "nginx".to_owned())),
            (own.1, PortError::Own(own.1, "shoal".to_owned())),
            (astray.1, PortError::Elsewhere(astray.1.at.ip())),
        ]);
        try_again(&mut yields, &[freed, kept, new, own, astray].into(), &obstacles);
        assert_eq!(Vec::from_iter(yields.keys().copied()), [kept, new, of_other]);
        for (claims, is_absent, taken_by) in [
            (&[freed][..], false, ""),
            (&[freed, kept], false, "sshd"),
            (&[own], false, "shoal"),
            (&[(Holder::Proxy, own.1)], false, ""),
            (&[astray], true, ""),
            (&[], true, ""),
        ] {
            let said = answer(claims, &yields, &obstacles);
            assert_eq!((said.is_absent, &*said.taken_by), (is_absent, taken_by), "{claims:?}");
        }
    }
}
