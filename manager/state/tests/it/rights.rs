//! What users may change, and the audit of it.

use shoal_common::{
    NodeId, Timestamp,
    docker_socket::LABEL,
    file::{Content, FileKind, FileMount},
    service::{Backing, Mount, MountSource, NetworkAttachment, ServiceSpec},
    user::{Actor, Origin, Principal},
};
use shoal_state::{
    Command, Object, Outcome, Proposal, Record, Rejection, RequestId, StackNetwork, StackService, StackSpec, UserChange,
};

use crate::world::{World, network, run, service};

impl World {
    pub(crate) fn user(&mut self, name: &str, grants: &[&str]) -> Principal {
        let grants = grants.iter().map(|grant| grant.parse().unwrap()).collect();
        self.apply(Command::ChangeUser { change: UserChange::Create { name: name.parse().unwrap(), grants } }).unwrap();
        Principal::User(self.state.find_user(name).unwrap().id)
    }

    pub(crate) fn by(&mut self, principal: Principal, request: Option<u128>, command: Command) -> Outcome {
        let by = Some(Actor { principal, node: NodeId(1), origin: Origin::Address([192, 0, 2, 7].into()) });
        let proposal = Proposal { at: Timestamp(1), request: request.map(RequestId), by, command };
        crate::recorder::apply(&mut self.state, &proposal)
    }
}

pub(crate) fn deploy(stack: &str, mut spec: ServiceSpec) -> Command {
    let networks = std::mem::take(&mut spec.networks).into_iter().map(|n| (StackNetwork::Existing(n.network), vec![]));
    let services = vec![StackService { networks: networks.collect(), spec, after: vec![], fixed: Default::default() }];
    let spec = Box::new(StackSpec { services, ..StackSpec::default() });
    Command::DeployStack { name: stack.parse().unwrap(), spec, prune: false, unnamed: None, commit: None }
}

fn secret(name: &str, content: &str) -> Command {
    let (name, content) = (name.parse().unwrap(), Content(content.into()));
    Command::CreateFile { kind: FileKind::Secret, name, labels: Default::default(), content, template: false }
}

fn mount(spec: &mut ServiceSpec, source: MountSource) -> &mut Mount {
    let (bind, volume, tmpfs) = Default::default();
    spec.container.mounts.push(Mount { source, target: "/mnt".to_owned(), read_only: true, bind, volume, tmpfs });
    &mut spec.container.mounts[0]
}

fn docker_socket(spec: &mut ServiceSpec, choice: &str) {
    mount(spec, MountSource::Bind("/var/run/docker.sock".to_owned()));
    spec.container.labels.insert(LABEL.to_owned(), choice.to_owned());
}

/// The grant that a refusal names.
pub(crate) fn lacking(outcome: Outcome) -> Option<String> {
    match outcome {
        Err(Rejection::Forbidden { grant, .. }) => Some(grant.to_string()),
        Err(Rejection::NameNotGranted { .. }) => Some("use:STACK".to_owned()),
        Ok(_) | Err(_) => None,
    }
}

#[test]
fn an_anonymous_volume_needs_no_grant_unless_its_name_could_be_somebodys() {
    let mut w = World::three_nodes();
    let ana = w.user("ana", &["deploy:shop"]);
    for (name, grant) in [("9f86d081884c7d650000", None), ("bank_data", Some("use:bank")), ("cafe", Some("use:cafe"))] {
        let mut spec = service("shop_job", 1, &[]);
        mount(&mut spec, MountSource::Anonymous(name.parse().unwrap()));
        let mut job = Box::new(run("shop_job", vec![]));
        job.networking = shoal_common::container::Networking::None;
        job.container = spec.container;
        let outcome = w.clone().by(ana, None, Command::CreateContainer { node: NodeId(1), spec: job });
        assert_eq!(lacking(outcome).as_deref(), grant, "{name}");
    }
}

#[test]
fn only_the_owner_of_an_enforced_network_adds_an_outgoing_rule() {
    let mut w = World::three_nodes();
    let [shared, own] = ["platform_net", "shop_net"].map(|name| w.network(network(name, &[])));
    for network in [shared, own] {
        w.apply(Command::SetPolicy { network, mode: shoal_common::policy::PolicyMode::Enforce }).unwrap();
    }
    let ana = w.user("ana", &["deploy:shop", "use:platform"]);
    let with = |networks: &[_], rules: &[&str], replicas| {
        let mut spec = service("shop_web", replicas, networks);
        spec.allowed.to.extend(rules.iter().map(|it| it.parse::<shoal_common::policy::AllowTo>().unwrap()));
        deploy("shop", spec)
    };
    let (all, one) = ("0.0.0.0/0", "192.0.2.7/32:443");
    w.by(ana, None, with(&[own, shared], &[all], 1)).unwrap();
    assert_eq!(lacking(w.by(ana, None, with(&[shared, own], &[all], 1))).as_deref(), Some("deploy:platform"));
    w.apply(with(&[shared], &[one], 1)).unwrap();
    w.by(ana, None, with(&[shared], &[one], 2)).unwrap();
    assert_eq!(lacking(w.by(ana, None, with(&[shared], &[one, all], 2))).as_deref(), Some("deploy:platform"));
    w.apply(with(&[shared], &[], 2)).unwrap();
    assert_eq!(lacking(w.by(ana, None, with(&[shared], &[one], 2))).as_deref(), Some("deploy:platform"));
}

#[test]
fn each_way_out_of_a_stack_needs_its_grant_on_every_path_to_a_container() {
    let mut w = World::three_nodes();
    let bank = w.network(network("bank_default", &[]));
    w.apply(secret("bank_key", "x")).unwrap();
    w.apply(deploy("shop_eu", service("shop_eu_web", 1, &[]))).unwrap();
    let key = FileMount {
        kind: FileKind::Secret,
        name: "bank_key".parse().unwrap(),
        version: 0,
        target: "/key".to_owned(),
        uid: 0,
        gid: 0,
        mode: 0o444,
        on_change: Default::default(),
    };
    let volume = |name: &str| MountSource::volume(name).unwrap();
    let root = Backing { kind: "none".to_owned(), device: "/".to_owned(), options: "bind".to_owned() };
    type Way<'a> = (&'a str, &'a dyn Fn(&mut ServiceSpec));
    let ways: [Way; 21] = [
        ("mounts:shop", &|s| _ = mount(s, MountSource::Bind("/".to_owned()))),
        ("mounts:shop", &|s| mount(s, volume("shop_data")).volume.backing = Some(root.clone())),
        ("mounts:shop", &|s| docker_socket(s, "host")),
        ("mounts:shop", &|s| docker_socket(s, "{{`write`}}")),
        ("docker-api:shop", &|s| docker_socket(s, "read")),
        ("admin", &|s| docker_socket(s, "write")),
        ("devices:shop", &|s| s.container.tuning.devices.push("/dev/sda".parse().unwrap())),
        ("capabilities:shop", &|s| s.container.privileges.cap_add.push("SYS_ADMIN".to_owned())),
        ("capabilities:shop", &|s| s.container.tuning.unconfined = true),
        ("capabilities:shop", &|s| s.container.tuning.apparmor = Some("unconfined".to_owned())),
        ("capabilities:shop", &|s| s.container.tuning.oom_score_adj = -1000),
        ("host:shop", &|s| s.container.tuning.host.pid = true),
        ("host:shop", &|s| s.container.tuning.host.ipc = true),
        ("host:shop", &|s| s.container.tuning.host.network = true),
        ("host:shop", &|s| {
            let server = [("syslog-address".to_owned(), "udp://127.0.0.1".to_owned())].into();
            s.container.tuning.log = shoal_common::service::LogPolicy::of_options("syslog", &server).unwrap();
        }),
        ("use:bank", &|s| s.container.files.push(key.clone())),
        ("use:bank", &|s| s.networks.push(NetworkAttachment::to(bank))),
        ("use:bank", &|s| _ = mount(s, volume("bank_data"))),
        ("use:bank", &|s| _ = mount(s, volume("bank_{{.Task.Slot}}"))),
        ("use:shop_eu", &|s| _ = mount(s, volume("shop_eu_data"))),
        ("use:shop_eu", &|s| _ = mount(s, volume("shop_{{`eu`}}_data"))),
    ];
    for (grant, way) in ways {
        let plain = service("shop_web", 1, &[]);
        let mut spec = plain.clone();
        way(&mut spec);
        let mut in_sidecar = ServiceSpec { networks: spec.networks.clone(), ..plain.clone() };
        let (name, container, resources) = ("side".parse().unwrap(), spec.container.clone(), spec.resources);
        in_sidecar.sidecars.push(shoal_common::service::Sidecar { name, container, resources, member: None });
        // An admin has deployed it, and then the plain one.
        let mut w = w.clone();
        w.apply(deploy("shop", spec.clone())).unwrap();
        let id = w.state.find_service("shop_web").unwrap().id;
        w.orchestrate(vec![w.create(id, 1, Some(2))]);
        let task = w.task(id, 1);
        w.apply(deploy("shop", plain)).unwrap();
        let version = w.state.services[&id].version;
        let update = |spec: &ServiceSpec, rollback| Command::UpdateService {
            service: id,
            version,
            spec: Box::new(spec.clone()),
            rollback,
        };
        let mut standalone =
            run("shop_job", spec.networks.iter().map(|n| shoal_common::container::Attachment::to(n.network)).collect());
        standalone.container = spec.container.clone();
        let commands = [
            Command::CreateService {
                spec: Box::new(ServiceSpec { name: "shop_new".parse().unwrap(), ..spec.clone() }),
            },
            update(&spec, false),
            update(&spec, true),
            update(&in_sidecar, false),
            deploy("shop", spec.clone()),
            Command::RollBackStack { name: "shop".parse().unwrap(), to: None },
            Command::CreateContainer { node: NodeId(1), spec: Box::new(standalone) },
        ];
        let (without, with) = (w.user("ana", &["deploy:shop"]), w.user("bo", &["deploy:shop", grant]));
        // A refusal names a stack that a template could reach only to a user who knows of that stack.
        let viewer = w.user("cy", &["deploy:shop", "view:shop_eu"]);
        let is_template = spec.container.mounts.iter().any(|it| matches!(it.source, MountSource::Template(_)));
        let told = if is_template && grant == "use:shop_eu" { "use:*" } else { grant };
        for command in commands {
            assert_eq!(lacking(w.clone().by(without, None, command.clone())).as_deref(), Some(told), "{command:?}");
            assert_eq!(lacking(w.clone().by(viewer, None, command.clone())).as_deref(), Some(grant), "{command:?}");
            assert_eq!(lacking(w.clone().by(with, None, command.clone())), None, "{command:?}");
        }
        assert!(
            w.state.rights(without).may_enter(task).is_err() && w.state.rights(with).may_enter(task).is_ok(),
            "{grant}"
        );
    }
}

#[test]
fn an_object_belongs_to_the_stack_that_created_it_or_else_goes_by_its_name() {
    let mut w = World::three_nodes();
    w.apply(deploy("bank", service("shop_till", 1, &[]))).unwrap();
    w.apply(deploy("shop_eu", service("shop_eu_web", 1, &[]))).unwrap();
    let (exact, wide) = (w.user("ana", &["view:shop"]), w.user("bo", &["view:shop*"]));
    for (name, by_exact, by_wide) in [
        ("shop", true, true),
        ("shop_web", true, true),
        ("shop_us_web", true, true),
        ("shop_eu_web", false, true),
        ("shop_eu_other", false, true),
        ("shopping", false, true),
        ("shop_till", false, false),
        ("web", false, false),
    ] {
        let sees = |user| w.state.rights(user).sees(w.state.object_of_service(name));
        assert_eq!((sees(exact), sees(wide)), (by_exact, by_wide), "{name}");
    }
    assert!(!w.state.rights(wide).sees(Object::All));
    // A stack cannot create an object whose name belongs to another stack, nor a login.
    let ana = w.user("cy", &["deploy:shop"]);
    assert_eq!(lacking(w.by(ana, None, deploy("shop", service("bank_web", 1, &[])))).as_deref(), Some("deploy:bank"));
    let labels = [("com.docker.stack.namespace".to_owned(), "bank".to_owned())].into();
    let spec = Box::new(ServiceSpec { labels, ..service("shop_spy", 1, &[]) });
    assert_eq!(lacking(w.by(ana, None, Command::CreateService { spec })).as_deref(), Some("deploy:bank"));
    let Command::CreateFile { name, labels, content, template, .. } = secret("shop", "x") else { unreachable!() };
    let login = Command::CreateFile { kind: FileKind::Login, name, labels, content, template };
    assert_eq!(lacking(w.by(ana, None, login)).as_deref(), Some("admin"));
}

#[test]
fn the_audit_has_each_change_and_each_refusal_once_and_no_content() {
    let mut w = World::three_nodes();
    let ana = w.user("ana", &["deploy:shop"]);
    for _ in 0..2 {
        w.by(ana, Some(1), secret("shop_key", "canary")).unwrap();
        // The manager that took the call notes a refusal, so `apply` must not record it too.
        let refusal = Some(w.by(ana, Some(2), secret("bank_key", "canary")).unwrap_err().to_string());
        let (action, target) = ("CreateFile".to_owned(), "secret bank_key".to_owned());
        w.by(ana, Some(4), Command::Note { action, target, refusal }).unwrap();
    }
    // This fails because the secret exists, and not for lack of rights.
    w.by(ana, Some(3), secret("shop_key", "canary")).unwrap_err();
    w.by(Principal::Root, None, Command::ChangeUser { change: UserChange::Remove { name: "ana".parse().unwrap() } })
        .unwrap();
    assert_eq!(lacking(w.by(ana, None, secret("shop_late", "canary"))).as_deref(), Some("deploy:shop"));
    let line =
        |r: &Record| format!("{} {}, {}: {} {} {}", r.number, r.user, r.from, r.action, r.target, r.refusal.is_none());
    assert_eq!(
        w.state.audit.iter().map(|record| line(record)).collect::<Vec<_>>(),
        [
            "1 ana, 192.0.2.7 via m1: CreateFile secret shop_key true",
            "2 ana, 192.0.2.7 via m1: CreateFile secret bank_key false",
            "3 root, 192.0.2.7 via m1: RemoveUser ana true",
        ]
    );
    assert!(!format!("{:?}", w.state.audit).contains("canary"));
    for _ in 0..Record::KEPT {
        w.by(ana, None, Command::Note { action: "Exec".to_owned(), target: String::new(), refusal: None }).unwrap();
    }
    assert_eq!((w.state.audit.len(), w.state.audit[0].number), (Record::KEPT, 4));
}

pub(crate) fn mounting(name: &str, volume: &str) -> ServiceSpec {
    let mut spec = service(name, 1, &[]);
    mount(&mut spec, MountSource::volume(volume).unwrap());
    spec
}

#[test]
fn a_new_stack_takes_no_name_that_a_user_of_a_shorter_one_has_in_use() {
    let mut w = World::three_nodes();
    let ana = w.user("ana", &["deploy:shop"]);
    let mut job = Box::new(run("shop_job", vec![]));
    job.networking = shoal_common::container::Networking::None;
    job.container = mounting("shop_job", "shop_uk_data").container;
    let labels = [("com.docker.stack.namespace".to_owned(), "shop_uk".to_owned())].into();
    let by_label = Command::CreateService { spec: Box::new(ServiceSpec { labels, ..service("shop_uk_db", 1, &[]) }) };
    for (first, is_in_the_way) in [
        (deploy("shop", mounting("shop_web", "shop_uk_data")), true),
        (deploy("shop", mounting("shop_web", "shop_{{`uk`}}_data")), true),
        (Command::CreateService { spec: Box::new(service("shop_uk_spy", 1, &[])) }, true),
        (Command::CreateContainer { node: NodeId(1), spec: job }, true),
        (deploy("shop", mounting("shop_web", "shop_data")), false),
    ] {
        let mut w = w.clone();
        w.by(ana, None, first.clone()).unwrap();
        for new in [deploy("shop_uk", mounting("shop_uk_db", "shop_uk_data")), by_label.clone()] {
            let outcome = w.clone().apply(new.clone());
            assert_eq!(matches!(outcome, Err(Rejection::NamesInUse { .. })), is_in_the_way, "{first:?}: {outcome:?}");
            let mut w = w.clone();
            let (name, add) = ("ana".parse().unwrap(), ["deploy:shop_uk".parse().unwrap()].into());
            w.apply(Command::ChangeUser { change: UserChange::Update { name, add, remove: Default::default() } })
                .unwrap();
            w.apply(new).unwrap();
        }
    }
}

#[test]
fn a_removed_stack_keeps_its_names_until_its_volumes_are_gone() {
    let mut w = World::three_nodes();
    let ana = w.user("ana", &["deploy:shop"]);
    let pass = |w: &mut World, stack: &str| {
        w.apply(deploy(stack, service(&format!("{stack}_db"), 1, &[]))).unwrap();
        w.apply(Command::RemoveStack { name: stack.parse().unwrap() }).unwrap();
    };
    let squat = |w: &World| lacking(w.clone().by(ana, None, deploy("shop", mounting("shop_web", "shop_uk_data"))));
    w.state.volumes.insert(NodeId(2), std::sync::Arc::new([("shop_uk_data".parse().unwrap(), None)].into()));
    pass(&mut w, "shop_uk");
    pass(&mut w, "shop_fr");
    assert_eq!(squat(&w).as_deref(), Some("use:shop_uk"));
    w.state.volumes.clear();
    pass(&mut w, "shop_fr");
    assert_eq!(squat(&w), None);
}

#[test]
fn a_new_epoch_is_in_the_audit_and_the_wording_of_records_in_no_digest() {
    let w = World::three_nodes();
    let founder = shoal_state::Founder::Survivor { node: NodeId(1), answering: Default::default() };
    let (state, _) = w.state.in_next_epoch(Timestamp(1_800_000_000_000), &founder).unwrap();
    assert_eq!((&*state.audit[0].action, state.audit[0].entry), ("ContinueAlone", state.applied));
    let mut reworded = state.clone();
    std::sync::Arc::make_mut(&mut reworded.audit[0]).from.push('!');
    assert_eq!(shoal_state::digest(&state), shoal_state::digest(&reworded));
}
