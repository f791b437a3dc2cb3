//! Which hosts serve the ports of a deploy: which to ask, and what their answers add up to.

use shoal_common::{
    Level, NodeId, ServiceId,
    finding::Code,
    node::Liveness,
    port::{Protocol, Publish, PublishMode},
    route::{HTTP_PORT, HTTPS_PORT},
};
use shoal_proto::pb;
use shoal_state::{Service, State};
use std::collections::{BTreeMap, BTreeSet};

use crate::{ClusterSnapshot, show::count};

/// How many hosts a report names for each outcome.
const NAMED_HOSTS: usize = 3;

/// The ports that the service needs on hosts.
pub fn questions(service: &Service) -> Vec<pb::PortQuestion> {
    let ingress = service.ingress.iter().map(|port| pb::Publish::from(*port));
    let own = ingress.chain(service.spec.published(PublishMode::Host).map(|port| (*port).into()));
    let of_proxy = [HTTP_PORT, HTTPS_PORT].into_iter().filter(|_| !service.spec.routes.is_empty()).map(|port| {
        let (protocol, mode) = (Protocol::Tcp, PublishMode::Ingress);
        (Publish { published: Some(port), target: port, protocol, mode, host_ip: None }.into(), true)
    });
    let all = own.map(|port| (port, false)).chain(of_proxy);
    all.map(|(port, is_of_proxy)| pb::PortQuestion { service: service.id.0, port: Some(port), is_of_proxy }).collect()
}

/// The hosts that can answer. A large cluster is asked only in part, so those come first that matter most to these ports.
pub fn hosts(state: &State, questions: &[pb::PortQuestion]) -> Vec<NodeId> {
    let services = BTreeSet::from_iter(questions.iter().map(|it| ServiceId(it.service)));
    let with_tasks =
        BTreeSet::from_iter(services.iter().flat_map(|id| state.tasks_of_service(*id)).flat_map(|it| it.node));
    let needs_proxy = questions.iter().any(|it| it.is_of_proxy);
    let ready =
        state.nodes.values().filter(|it| it.liveness != Liveness::Down && it.description.level >= Level::OLDEST);
    let mut ready = Vec::from_iter(ready);
    ready.sort_by_cached_key(|it| (needs_proxy && !state.is_proxy_host(it), !with_tasks.contains(&it.id)));
    ready.into_iter().map(|it| it.id).collect()
}

/// The hosts whose health reports say that they lack one of these ports.
pub fn lacking(it: &ClusterSnapshot, questions: &[pb::PortQuestion]) -> BTreeSet<NodeId> {
    let services = BTreeSet::from_iter(questions.iter().map(|it| it.service));
    let needs_proxy = questions.iter().any(|it| it.is_of_proxy);
    let is_about = |symptom: &pb::Symptom| {
        (symptom.code == Code::PortTaken.as_str() && services.contains(&symptom.service))
            || (symptom.code == Code::ProxyDown.as_str() && needs_proxy)
    };
    let lacks = |node: &NodeId| it.health_report(*node).is_some_and(|report| report.symptoms.iter().any(is_about));
    it.health_reports.keys().copied().filter(lacks).collect()
}

/// The answers of hosts, each by the place of its question.
#[derive(Debug, Default)]
pub struct Answers(BTreeMap<NodeId, BTreeMap<usize, pb::PortAnswer>>);

impl Answers {
    pub fn add(&mut self, node: NodeId, reply: pb::TryHostPortsReply) {
        self.0.insert(node, reply.answers.into_iter().map(|it| (it.question as usize, it)).collect());
    }

    pub fn hosts(&self) -> usize {
        self.0.len()
    }

    /// Whether some host serves each of these questions' ports, apart from those in host mode.
    pub fn are_all_served(&self, questions: &[pb::PortQuestion]) -> bool {
        let is_of_tasks = |it: &pb::PortQuestion| it.port.as_ref().is_some_and(|port| port.mode == "host");
        let is_served = |question| self.0.values().any(|of_host| serves(of_host.get(&question)));
        questions.iter().enumerate().all(|(question, it)| is_of_tasks(it) || is_served(question))
    }

    pub fn reports(&self, state: &State, questions: &[pb::PortQuestion]) -> Vec<pb::PortReport> {
        let mut all: Vec<(pb::PortReport, Vec<pb::Publish>)> = Vec::new();
        for (question, asked) in questions.iter().enumerate() {
            let (report, port) = (self.report(state, question, asked), asked.port.clone().unwrap_or_default());
            let is_like = |other: &pb::Publish| (&other.mode, &other.host_ip) == (&port.mode, &port.host_ip);
            match all.last_mut().filter(|(last, ports)| *last == report && ports.first().is_some_and(is_like)) {
                Some((_, ports)) => ports.push(port),
                None => all.push((report, vec![port])),
            }
        }
        all.into_iter().map(|(report, ports)| pb::PortReport { ports, ..report }).collect()
    }

    fn report(&self, state: &State, question: usize, asked: &pb::PortQuestion) -> pb::PortReport {
        let answers =
            || self.0.iter().filter_map(|(id, all)| Some((&state.nodes.get(id)?.description, all.get(&question))));
        let serving = || answers().filter(|(_, answer)| serves(*answer));
        let taken =
            || answers().filter_map(|(host, answer)| Some((host, answer.filter(|it| !it.taken_by.is_empty())?)));
        let owners =
            taken().map(|(host, it)| pb::PortOwner { host: host.hostname.clone(), program: it.taken_by.clone() });
        let mut closed: BTreeMap<&str, pb::PortClosure> = BTreeMap::new();
        for (host, answer) in serving().filter_map(|(host, it)| Some((host, it.filter(|it| !it.opening.is_empty())?))) {
            let new = || pb::PortClosure { opening: answer.opening.clone(), ..Default::default() };
            let closure = closed.entry(&answer.opening).or_insert_with(new);
            closure.hosts.extend((closure.hosts.len() < NAMED_HOSTS).then(|| host.hostname.clone()));
            closure.count += 1;
        }
        pb::PortReport {
            service: state
                .services
                .get(&ServiceId(asked.service))
                .map(|it| it.spec.name.to_string())
                .unwrap_or_default(),
            ports: Vec::new(),
            is_of_proxy: asked.is_of_proxy,
            serving: serving().take(NAMED_HOSTS).map(|(host, _)| host.vtep.to_string()).collect(),
            serving_count: count(serving().count()),
            taken: owners.take(NAMED_HOSTS).collect(),
            taken_count: count(taken().count()),
            closed: closed.into_values().take(NAMED_HOSTS).collect(),
        }
    }
}

fn serves(answer: Option<&pb::PortAnswer>) -> bool {
    answer.is_none_or(|it| !it.is_absent && it.taken_by.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{apply, cluster, spec};
    use shoal_common::service::Mode;
    use shoal_state::Command;

    #[test]
    fn ports_with_the_same_answers_share_a_report_that_counts_only_hosts_that_serve() {
        let (mut state, mut spec) = (cluster(), spec(Mode::Replicated { replicas: 1 }));
        let (protocol, mode) = (Protocol::Tcp, PublishMode::Ingress);
        spec.publish =
            (20..25).map(|port| Publish { published: Some(port), target: 80, protocol, mode, host_ip: None }).collect();
        apply(&mut state, Command::CreateService { spec: Box::new(spec) });
        let questions = questions(state.services.named("web").unwrap());
        assert_eq!(hosts(&state, &questions), [NodeId(1), NodeId(2)]);

        let taken = |question| pb::PortAnswer { question, taken_by: "sshd".to_owned(), ..Default::default() };
        let absent = pb::PortAnswer { question: 4, is_absent: true, ..Default::default() };
        let mut answers = Answers::default();
        answers.add(NodeId(1), pb::TryHostPortsReply { answers: vec![taken(2), taken(3), absent] });
        assert!(!answers.are_all_served(&questions));
        answers.add(NodeId(2), pb::TryHostPortsReply { answers: vec![taken(2)] });
        let reports = answers.reports(&state, &questions);
        let counts = Vec::from_iter(reports.iter().map(|it| (it.ports.len(), it.serving_count, it.taken_count)));
        assert_eq!(counts, [(2, 2, 0), (1, 0, 2), (1, 1, 1), (1, 1, 0)]);
        assert_eq!(reports[2].taken, [pb::PortOwner { host: "m1".to_owned(), program: "sshd".to_owned() }]);
    }
}
