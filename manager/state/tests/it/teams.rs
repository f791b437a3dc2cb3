//! Owners, quotas and logins, and what the upgrade to level 6 makes of a cluster with teams.

use shoal_common::{
    Level, NodeId,
    file::{Content, FileKind},
    floating::FloatingSpec,
    owner::Owner,
    quota::Resource,
    service::{Mode, Publish, ServiceSpec},
    task::TaskState,
    user::{Principal, Right},
};
use shoal_state::{Command, Object, Outcome, Rejection, TaskChange, UserChange, VolumesReport, assignment};

use crate::{
    containers::world,
    rights::{deploy, lacking, mounting},
    world::{World, network, run, service},
};

impl World {
    fn has_volumes(&mut self, names: &[&str]) {
        let volumes = names.iter().map(|name| (name.parse().unwrap(), None)).collect();
        let report = VolumesReport {
            node: NodeId(1),
            volumes,
            instances: Default::default(),
            removed: Default::default(),
            mounts: Default::default(),
        };
        self.apply(Command::ReportContainers { reports: vec![], volumes: vec![report] }).unwrap();
    }

    fn quota(&mut self, stacks: &str, resource: Resource, most: Option<u64>) {
        self.apply(Command::SetQuota { stacks: stacks.parse().unwrap(), limits: [(resource, most)].into() }).unwrap();
    }

    fn log_in(&mut self, registry: &str) {
        let (name, content) = (registry.parse().unwrap(), Content(b"{}".into()));
        self.apply(Command::CreateFile {
            kind: FileKind::Login,
            name,
            labels: Default::default(),
            content,
            template: false,
        })
        .unwrap();
    }
}

/// A stack whose file defines this volume.
fn defining(stack: &str, volume: &str) -> Command {
    let mut spec = mounting(&format!("{stack}_db"), volume);
    spec.container.mounts[0].volume.labels.insert("com.docker.stack.namespace".to_owned(), stack.to_owned());
    deploy(stack, spec)
}

fn with_image(name: &str, image: &str) -> ServiceSpec {
    let mut spec = service(name, 1, &[]);
    spec.container.image = image.to_owned();
    spec
}

fn create(spec: ServiceSpec) -> Command {
    Command::CreateService { spec: Box::new(spec) }
}

fn team(stack: &str) -> Option<Owner> {
    Some(Owner { stack: stack.parse().unwrap(), is_team: true })
}

fn error(outcome: Outcome) -> String {
    outcome.unwrap_err().to_string()
}

#[test]
fn a_volume_is_its_creators_for_as_long_as_it_exists() {
    let mut w = World::three_nodes();
    let (ana, bob) = (w.user("ana", &["deploy:shop*"]), w.user("bob", &["deploy:bank"]));
    let may =
        |w: &World| [ana, bob].map(|user| w.state.rights(user).has(Right::Deploy, Object::Volume("shopping-ledger")));
    w.apply(defining("bank", "shopping-ledger")).unwrap();
    w.has_volumes(&["shopping-ledger"]);
    w.apply(Command::RemoveStack { name: "bank".parse().unwrap() }).unwrap();
    assert_eq!(may(&w), [false, true]);
    assert_eq!(lacking(w.by(ana, None, defining("shop", "shopping-ledger"))).as_deref(), Some("use:*"));
    w.has_volumes(&[]);
    assert_eq!((may(&w), w.state.owners.len()), ([true, false], 0));

    // She was there first, so root's file must not put bank's data there.
    w.by(ana, None, defining("shop", "shopping-ledger")).unwrap();
    assert!(
        error(w.apply(defining("bank", "shopping-ledger"))).starts_with("volume shopping-ledger belongs to stack shop")
    );
}

#[test]
fn stacks_without_teams_may_define_the_same_volume() {
    let mut w = World::three_nodes();
    w.apply(defining("shop", "media")).unwrap();
    w.apply(defining("blog", "media")).unwrap();
}

#[test]
fn the_upgrade_gives_everything_an_owner_and_each_team_keeps_what_it_uses() {
    let mut w = World::at(Level(5));
    let ana = w.user("ana", &["deploy:shop*"]);
    w.user("bob", &["deploy:bank"]);
    w.log_in("registry.test");
    w.apply(defining("bank", "shopping-ledger")).unwrap();
    w.apply(create(with_image("bank_web", "registry.test/bank/app:1"))).unwrap();
    w.apply(defining("blog", "shop-media")).unwrap();
    let address = "192.168.7.50".parse().unwrap();
    let spec = FloatingSpec { service: Some("bank_web".parse().unwrap()), constraints: vec![] };
    w.apply(Command::CreateAddress { address, spec }).unwrap();
    let mut web = mounting("shop_web", "shop-media");
    web.container.image = "registry.test/shop/app:1".to_owned();
    web.publish = vec![Publish {
        published: Some(81),
        target: 80,
        protocol: Default::default(),
        mode: Default::default(),
        host_ip: Some(address),
    }];
    w.by(ana, None, deploy("shop", web.clone())).unwrap();
    let spy = create(mounting("shop_spy", "shopping-ledger"));
    w.clone().by(ana, None, spy.clone()).unwrap();
    assert!(
        w.state.owners.is_empty() && w.state.services.values().all(|it| it.owner.is_none()),
        "level 5 is as it was"
    );

    w.upgrade();
    let owner = |name| w.state.find_service(name).unwrap().owner.clone();
    assert_eq!([owner("shop_web"), owner("bank_web")], [team("shop"), team("bank")]);
    assert!(owner("blog_db").is_some_and(|owner| !owner.is_team));
    assert!(lacking(w.by(ana, None, spy)).is_some());
    w.by(ana, None, Command::RemoveStack { name: "shop".parse().unwrap() }).unwrap();
    web.container.image = "registry.test/shop/app:2".to_owned();
    w.by(ana, None, deploy("shop", web)).unwrap();
    let other = w.by(ana, None, create(with_image("shop_x", "registry.test/bank/app:1")));
    assert!(matches!(other, Err(Rejection::LoginNotGranted { .. })), "{other:?}");
}

#[test]
fn a_login_is_used_only_for_the_stacks_and_repositories_that_it_is_granted_for() {
    let mut w = World::three_nodes();
    let ana = w.user("ana", &["deploy:team-a"]);
    ["registry.test", "docker.io"].into_iter().for_each(|registry| w.log_in(registry));
    let grant = |revokes| Command::GrantLogin {
        repositories: "registry.test/a".parse().unwrap(),
        stacks: vec!["team-*".parse().unwrap()],
        revokes,
    };
    let images = ["nginx", "other.test/x", "registry.test/a/web:1", "registry.test/ab", "acme/private"];
    let may = |w: &World| images.map(|image| w.clone().by(ana, None, create(with_image("team-a_web", image))).is_ok());
    assert_eq!(may(&w), [true, true, false, false, false]);
    w.apply(grant(false)).unwrap();
    assert_eq!(may(&w), [true, true, true, false, false]);
    w.apply(grant(true)).unwrap();
    assert_eq!(may(&w), [true, true, false, false, false]);
    assert!(matches!(w.apply(grant(true)), Err(Rejection::NotFound { .. })));
}

#[test]
fn hosts_learn_the_team_of_a_task_when_it_gets_one_and_until_it_has_ended() {
    let mut w = world();
    let web = w.service(service("shop_web", 1, &[]));
    w.orchestrate(vec![w.create(web, 1, Some(1))]);
    let task = w.task(web, 1);
    w.report(1, task, TaskState::Running);
    let owners = |w: &World| {
        Vec::from_iter(
            assignment(&w.state, NodeId(1))
                .unwrap()
                .endpoints
                .values()
                .flat_map(|rows| rows.values())
                .map(|row| row.owner.clone()),
        )
    };
    assert_eq!(owners(&w), [None]);
    let ana = w.user("ana", &["deploy:shop"]);
    w.user("bob", &["deploy:bank"]);
    for (name, by) in [("shop_hers", ana), ("shop_roots", Principal::Root)] {
        w.by(by, None, Command::CreateContainer { node: NodeId(1), spec: Box::new(run(name, vec![])) }).unwrap();
    }
    let teams = |w: &World| owners(w).iter().map(|owner| Owner::team(owner.as_ref()).is_some()).collect::<Vec<_>>();
    assert_eq!(teams(&w), [true, true, false]);
    w.orchestrate(vec![TaskChange::NameTask { task, hostname: "bank_db".to_owned() }]);
    assert_eq!(w.state.tasks[&task].hostname.as_deref(), Some(""));
    w.apply(Command::ChangeUser { change: UserChange::Remove { name: "ana".parse().unwrap() } }).unwrap();
    w.apply(Command::RemoveService { service: web }).unwrap();
    assert_eq!(teams(&w), [true, true, false]);
}

#[test]
fn a_stack_cannot_grow_beyond_a_quota_and_can_always_shrink() {
    let mut w = world();
    let ana = w.user("ana", &["deploy:shop*"]);
    let web = |replicas, mebibytes: u64| {
        let mut spec = service("shop_web", replicas, &[]);
        spec.resources.limits.memory_bytes = mebibytes << 20;
        deploy("shop", spec)
    };
    w.by(ana, None, web(6, 0)).unwrap();
    w.quota("shop*", Resource::Tasks, Some(4));
    w.by(ana, None, web(5, 0)).unwrap();
    let said =
        "stack shop* would exceed its quota of tasks: it has 5, would have 6, and may have 4; see 'shoal stack quota'";
    assert_eq!(error(w.by(Principal::Root, None, web(6, 0))), said);
    w.by(ana, None, web(2, 0)).unwrap();
    let global = ServiceSpec { mode: Mode::Global, ..service("shop2_agent", 0, &[]) };
    assert!(error(w.by(ana, None, deploy("shop2", global))).contains("it has 2, would have 5"));
    w.by(Principal::Root, None, create(service("bank_web", 9, &[]))).unwrap();

    w.quota("shop", Resource::Memory, Some(1 << 30));
    assert!(error(w.by(ana, None, web(3, 0))).contains("needs a limit"));
    w.by(ana, None, web(2, 512)).unwrap();
    assert!(
        error(w.by(ana, None, web(3, 512))).contains("memory: it has 1 GiB, would have 1.5 GiB, and may have 1 GiB")
    );
    let mut job = run("shop_job", vec![]);
    job.resources.limits.memory_bytes = 6 << 20;
    assert!(
        error(w.by(ana, None, Command::CreateContainer { node: NodeId(1), spec: Box::new(job) }))
            .contains("quota of memory")
    );
    w.quota("shop", Resource::Memory, None);
    w.by(ana, None, web(3, 512)).unwrap();

    w.quota("shop", Resource::Networks, Some(1));
    let lay = |name| Command::CreateNetwork { spec: network(name, &[]) };
    w.by(ana, None, lay("shop_a")).unwrap();
    assert!(error(w.by(ana, None, lay("shop_b"))).contains("quota of networks: it has 1, would have 2"));
}

#[test]
fn a_user_without_the_grant_host_leaves_most_of_the_address_pools_to_others() {
    let mut w = World::three_nodes();
    let (ana, bo) = (w.user("ana", &["deploy:shop"]), w.user("bo", &["deploy:shop", "host:shop"]));
    let lay = |name, subnets: &[&str]| Command::CreateNetwork { spec: network(name, subnets) };
    for subnet in ["10.128.0.0/10", "fd5a:1:2::/48"] {
        assert_eq!(
            lacking(w.clone().by(ana, None, lay("shop_all", &[subnet]))).as_deref(),
            Some("host:shop"),
            "{subnet}"
        );
    }
    // The smallest subnet still takes one of the default size.
    w.by(ana, None, lay("shop_a", &["10.9.0.0/29"])).unwrap();
    w.by(ana, None, lay("shop_b", &[])).unwrap();
    assert!(error(w.by(ana, None, lay("shop_c", &[]))).contains("would take 3 subnets of size /24"));
    w.by(ana, None, lay("shop_far", &["198.18.0.0/16"])).unwrap();
    w.by(bo, None, lay("shop_c", &[])).unwrap();
}

#[test]
fn the_link_local_block_ends_with_a_new_version_once_the_team_has_host() {
    let mut w = World::three_nodes();
    let (ana, bob) = (w.user("ana", &["deploy:shop"]), w.user("bob", &["deploy:shop"]));
    w.user("boss", &["admin"]);
    for name in ["shop_web", "shop_db"] {
        w.by(ana, None, create(service(name, 1, &[]))).unwrap();
    }
    w.by(Principal::Root, None, create(service("shop_root", 1, &[]))).unwrap();
    let blocks_after = |w: &mut World, by, name: &str, forced: u64| {
        let old = w.state.services.named(name).unwrap();
        let spec = Box::new(ServiceSpec { forced: old.spec.forced + forced, ..old.spec.clone() });
        let command = Command::UpdateService { service: old.id, version: old.version, spec, rollback: false };
        w.by(by, None, command).unwrap();
        w.state.services.named(name).unwrap().blocks_link_local
    };
    let grant = |w: &mut World, name: &str| {
        let (name, add) = (name.parse().unwrap(), ["host:shop".parse().unwrap()].into());
        w.apply(Command::ChangeUser { change: UserChange::Update { name, add, remove: [].into() } }).unwrap();
    };
    assert!(!blocks_after(&mut w, ana, "shop_root", 1), "what has access keeps it");
    assert!(blocks_after(&mut w, ana, "shop_web", 1) && blocks_after(&mut w, Principal::Root, "shop_web", 1));
    grant(&mut w, "ana");
    assert!(blocks_after(&mut w, bob, "shop_web", 1) && blocks_after(&mut w, Principal::Root, "shop_web", 1));
    assert!(blocks_after(&mut w, ana, "shop_web", 0), "its tasks stay");
    assert!(!blocks_after(&mut w, ana, "shop_web", 1));
    grant(&mut w, "bob");
    assert!(!blocks_after(&mut w, Principal::Root, "shop_db", 1));
}
