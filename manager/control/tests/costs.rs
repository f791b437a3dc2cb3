//! Counts the allocations of one entry and of one decision, in a small state and in one a hundred times as large. Unlike times,
//! the counts are the same on every machine, so added work shows here.
#![allow(clippy::unwrap_used, clippy::print_stdout)]

#[path = "decide/lab.rs"]
mod lab;

use std::collections::BTreeMap;

use lab::{Lab, spec};
use shoal_common::{
    LogIndex, NodeId, ServiceId, Timestamp,
    network::NetworkSpec,
    port::{Protocol, Publish, PublishMode},
    service::Mode,
    task::TaskState,
    user::{Actor, Origin, Principal},
};
use shoal_control::{Leases, deadlines::Deadlines};
use shoal_state::{Command, Proposal, Reply, StackService, StackSpec, Sweeps, TaskReport, UserChange};

const RECORDED: &str = include_str!("costs.json");
/// A count may differ from the recorded one by so many percent, and by two in any case.
const TOLERANCE: u64 = 15;
/// Its deeper trees may cost the large state so many more allocations, or twice as many if the work touches many tables. It has
/// hundreds of hosts, networks, services and tasks, so one allocation for each row of any of these exceeds this.
const GROWTH_MAX: u64 = 60;

fn port(published: u16) -> Publish {
    let (protocol, mode) = (Protocol::Tcp, PublishMode::Ingress);
    Publish { published: Some(published), target: 80, protocol, mode, host_ip: None }
}

/// Deploys a stack that has only this service.
fn deploy(stack: &str, service: &str) -> Command {
    let spec = spec(&format!("{stack}_{service}"), 1);
    let services = vec![StackService { spec, networks: vec![], after: vec![], fixed: Default::default() }];
    let spec = Box::new(StackSpec { services, ..StackSpec::default() });
    Command::DeployStack { name: stack.parse().unwrap(), spec, prune: true, unnamed: None, commit: None }
}

/// The allocations of each piece of work, in one state.
struct Counts {
    lab: Lab,
    counted: BTreeMap<&'static str, u64>,
}

impl Counts {
    /// `size` times three hosts, two networks, a stack, and four services with five tasks each. Of these, one has a port and one a
    /// route. One stack waits to be pruned.
    fn of(size: u64) -> BTreeMap<&'static str, u64> {
        let mut lab = Lab::new(3 * size);
        let subnet = |n: u64| format!("10.{}.{}.0/24", 100 + n / 256, n % 256);
        let networks = Vec::from_iter((0..2 * size).map(|n| lab.network(&format!("net-{n}"), &subnet(n))));
        let services = Vec::from_iter((0..4 * size as usize).map(|n| {
            lab.create(&format!("web-{n}"), 5, |spec| {
                spec.networks = vec![networks[n / 2].clone()];
                spec.publish.extend((n % 4 == 0).then(|| port(10_000 + n as u16)));
                spec.routes.extend((n % 4 == 1).then(|| format!("web-{n}.test:80").parse().unwrap()));
            })
        }));
        (0..size).for_each(|n| drop(lab.propose(deploy(&format!("stack-{n}"), "old")).unwrap()));
        lab.settle_in_time();
        lab.propose(deploy("stack-0", "new")).unwrap();
        lab.lead_on();
        let mut counts = Self { lab, counted: BTreeMap::new() };
        counts.network();
        counts.host();
        counts.replica(services[0]);
        counts.team();
        counts.counted
    }

    fn count<T>(&mut self, name: &'static str, work: impl FnOnce(&mut Lab) -> T) -> T {
        let mut result = None;
        let allocations = allocation_counter::measure(|| result = Some(work(&mut self.lab)));
        self.counted.insert(name, allocations.count_total);
        result.unwrap()
    }

    fn apply(&mut self, name: &'static str, command: Command) -> Reply {
        self.apply_by(None, name, command)
    }

    /// A command of somebody also passes the checks of rights, and gets an audit record.
    fn apply_by(&mut self, principal: Option<Principal>, name: &'static str, command: Command) -> Reply {
        let by = principal.map(|principal| Actor { principal, node: NodeId(1), origin: Origin::Host });
        let proposal = Proposal { by, at: self.lab.now, request: None, command };
        self.count(name, |lab| lab.state.apply(LogIndex(lab.state.applied.0 + 1), &proposal)).unwrap()
    }

    fn decide(&mut self, name: &'static str) -> Vec<Command> {
        self.count(name, |lab| lab.survey.get_mut().decide(&lab.state, lab.now).commands)
    }

    fn network(&mut self) {
        let like = self.lab.state.networks.values().next().unwrap().spec.clone();
        let spec = NetworkSpec { name: "new".parse().unwrap(), subnets: Vec::new(), ..like };
        let root = Some(Principal::Root);
        let Reply::Network(network) = self.apply_by(root, "entry: create a network", Command::CreateNetwork { spec })
        else {
            panic!("no network")
        };
        self.apply_by(root, "entry: remove a network", Command::RemoveNetwork { network });
        assert_eq!(self.decide("decision: after a network"), []);
    }

    fn host(&mut self) {
        let node = NodeId(2);
        let mut description = self.lab.state.nodes[&node].description.clone();
        self.apply("entry: no change", Command::DescribeNode { node, description: description.clone() });
        description.capacity.memory_bytes += 1;
        self.apply("entry: describe a host", Command::DescribeNode { node, description });
        self.lab.lead_on();
    }

    fn replica(&mut self, service: ServiceId) {
        let (mut deadlines, mut leases, mut sweeps) = (Deadlines::default(), Leases::default(), Sweeps::default());
        let mut tick = |Lab { state, .. }: &mut Lab| {
            (
                deadlines.overdue(state, state.applied, Timestamp(0)),
                leases.adapt(state),
                sweeps.is_due(state, Timestamp(0)),
            )
        };
        tick(&mut self.lab);

        let old = self.lab.service(service).clone();
        let mut spec = Box::new(old.spec);
        spec.mode = Mode::Replicated { replicas: 6 };
        let scale = Command::UpdateService { service, version: old.version, spec, rollback: false };
        self.apply_by(Some(Principal::Root), "entry: scale", scale);
        let [command] = self.decide("decision: one more replica").try_into().unwrap();
        self.apply("entry: create a task", command);
        self.count("decision: timers", tick);
        self.lab.lead_on();

        let task = self.lab.in_slot(service, 6);
        let (node, task, state) = (task.node.unwrap(), task.id, TaskState::Running);
        let reports = vec![TaskReport { node, task, state, message: String::new(), exit_code: None, start: 0 }];
        self.apply("entry: report a task", Command::ReportStatus { reports });
        assert_eq!(self.decide("decision: after a report"), []);
    }

    fn team(&mut self) {
        let (name, grants) = ("ann".parse().unwrap(), ["deploy:shop".parse().unwrap()].into());
        self.lab.propose(Command::ChangeUser { change: UserChange::Create { name, grants } }).unwrap();
        let ann = Principal::User(self.lab.state.find_user("ann").unwrap().id);
        self.apply_by(Some(ann), "entry: a user deploys a stack", deploy("shop", "web"));
    }
}

#[test]
fn an_entry_and_a_decision_cost_what_they_change() {
    let (small, large) = (Counts::of(1), Counts::of(100));
    let counted = BTreeMap::from_iter(small.into_iter().map(|(name, count)| (name, [count, large[name]])));
    let lines = Vec::from_iter(counted.iter().map(|(name, counts)| format!("  {name:?}: {counts:?}")));
    println!("{{\n{}\n}}", lines.join(",\n"));

    let recorded: BTreeMap<&str, [u64; 2]> = serde_json::from_str(RECORDED).unwrap();
    assert!(recorded.keys().eq(counted.keys()), "costs.json has other names");
    for (name, [small, large]) in &counted {
        assert!(
            *large <= small + GROWTH_MAX.max(*small),
            "{name}: {small} allocations in the small state, {large} in the large one"
        );
        for (count, recorded) in [small, large].into_iter().zip(recorded[name]) {
            assert!(
                count.abs_diff(recorded) <= (recorded * TOLERANCE / 100).max(2),
                "{name}: {count} allocations, and {recorded} are recorded. If that is intended, copy the lines above into costs.json"
            );
        }
    }
}
