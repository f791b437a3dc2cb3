//! What outlives a service keeps its owner, however it is named, and whoever gets the service's name later.

use shoal_common::{
    Level, NodeId, Timestamp,
    data::VolumeInstanceId,
    route::HostName,
    service::{Mode, Mount, MountSource, ServiceSpec},
    snapshot::{Listed, Snapshot},
    task::TaskState,
    upload::{Blob, Digest, Variant},
    user::{Principal, Right},
};
use shoal_state::{
    Command, DataChange, Object, Outcome, Proposal, Rejection, TaskChange, Upload, UploadChange, UserChange,
    VolumesReport,
};

use crate::{
    containers::world,
    rights::{deploy, lacking, mounting},
    world::{World, run, service},
};

const UNNAMED: &str = "shop_eu_db.1-0123";

impl World {
    fn upload(&mut self, by: Principal, name: &str, ids: &[Digest]) -> Outcome {
        let variant = |(digest, platform): (&Digest, &str)| Variant {
            platform: Some(platform.parse().unwrap()),
            config: Blob { digest: *digest, bytes: 1 },
            layers: vec![],
        };
        let variants = ids.iter().zip(["linux/amd64", "linux/arm64"]).map(variant).collect();
        let (name, holders) = (name.parse().unwrap(), [NodeId(1)].into());
        let change = UploadChange::Add { name, is_unnamed: false, stack: None, variants, holders };
        self.by(by, None, Command::ChangeUploads { change })
    }

    fn forget_uploads(&mut self) {
        let names = self.state.upload_names.keys().cloned().collect();
        self.apply(Command::ChangeUploads { change: UploadChange::Remove { names } }).unwrap();
        for at in [Timestamp(0), Timestamp(0) + Upload::GRACE] {
            let command = Command::ChangeUploads { change: UploadChange::Sweep };
            let proposal = Proposal { by: None, at, request: None, command };
            crate::recorder::apply(&mut self.state, &proposal).unwrap();
        }
        assert!(self.state.uploads.is_empty());
    }

    /// Whether the user may have the image in a service, a sent mount and a container, and may inspect and save it.
    fn may_have_image(&self, user: Principal, image: &str) -> bool {
        let (mut sent, mut job) = (service("shop_new", 1, &[]), Box::new(run("shop_job", vec![])));
        sent.container.mounts.push(Mount::new(MountSource::Sent(image.to_owned()), "/files"));
        job.container.image = image.to_owned();
        let job = Command::CreateContainer { node: NodeId(1), spec: job };
        let rights = self.state.rights(user);
        let may = rights.may_read_image(image).is_ok();
        assert_eq!(rights.knows_image(image), may, "{image}");
        for command in [create(running("shop_new", image)), create(sent), job] {
            let outcome = self.clone().by(user, None, command);
            assert_eq!((outcome.is_ok(), lacking(outcome).is_some()), (may, !may), "{image}");
        }
        may
    }

    fn edit(&mut self, by: Principal, name: &str, change: impl FnOnce(&mut ServiceSpec)) -> Outcome {
        let present = self.state.find_service(name).unwrap();
        let (service, version, mut spec) = (present.id, present.version, Box::new(present.spec.clone()));
        change(&mut spec);
        self.by(by, None, Command::UpdateService { service, version, spec, rollback: false })
    }

    fn set_routes(&mut self, by: Principal, name: &str, routes: &[&str]) -> Outcome {
        self.edit(by, name, |spec| spec.routes = routes.iter().map(|route| route.parse().unwrap()).collect())
    }

    fn owner_of_name(&self, host: &str) -> &str {
        self.state.domains[&host.parse::<HostName>().unwrap()].stacks[0].as_str()
    }

    fn regrant(&mut self, user: &str, add: &[&str], remove: &[&str]) {
        let [add, remove] = [add, remove].map(|grants| grants.iter().map(|grant| grant.parse().unwrap()).collect());
        let change = UserChange::Update { name: user.parse().unwrap(), add, remove };
        self.apply(Command::ChangeUser { change }).unwrap();
    }

    /// Runs a task of the service that claims this volume, and then removes the stack.
    fn leave_data(&mut self, stack: &str, spec: ServiceSpec, (source, volume): (&str, &str)) {
        let name = spec.name.clone();
        self.apply(deploy(stack, spec)).unwrap();
        let id = self.state.find_service(name.as_str()).unwrap().id;
        let report = VolumesReport {
            node: NodeId(1),
            volumes: [(volume.parse().unwrap(), None)].into(),
            instances: [(volume.parse().unwrap(), VolumeInstanceId(1))].into(),
            removed: Default::default(),
            mounts: Default::default(),
        };
        self.apply(Command::ReportContainers { reports: vec![], volumes: vec![report] }).unwrap();
        self.orchestrate(vec![self.create(id, 1, Some(1))]);
        let task = self.task(id, 1);
        self.report(1, task, TaskState::Running);
        self.orchestrate(vec![TaskChange::Claim { task, volumes: [(source.into(), volume.parse().unwrap())].into() }]);
        self.apply(remove(stack)).unwrap();
        self.report(1, task, TaskState::Shutdown);
        assert_eq!(self.state.claims.values().count(), 1);
    }

    /// Makes the state forget the removed stacks that have no volumes on any host.
    fn remove_another_stack(&mut self) {
        self.apply(deploy("a_b", service("a_b_web", 1, &[]))).unwrap();
        self.apply(remove("a_b")).unwrap();
    }
}

fn running(name: &str, image: &str) -> ServiceSpec {
    let mut spec = service(name, 1, &[]);
    spec.container.image = image.to_owned();
    spec
}

fn create(spec: ServiceSpec) -> Command {
    Command::CreateService { spec: Box::new(spec) }
}

fn remove(stack: &str) -> Command {
    Command::RemoveStack { name: stack.parse().unwrap() }
}

/// All ways to name the image with this ID on a host.
fn spellings(repository: &str, id: Digest) -> [String; 7] {
    let (id, digits) = (id.to_string(), id.to_string().split_off("sha256:".len()));
    [
        format!("{repository}@{id}"),
        format!("docker.io/library/{repository}:any@{id}"),
        format!("recovered@{id}"),
        format!("sha256:{}", &digits[..12]),
        digits[..13].to_owned(),
        digits,
        id,
    ]
}

#[test]
fn an_upload_is_its_stacks_under_every_spelling_and_after_the_managers_have_forgotten_it() {
    let mut w = world();
    let (ana, guest) = (w.user("ana", &["deploy:shop"]), w.user("cy", &["deploy:shop", "use:bank"]));
    let [one, amd, arm, own, base, pulled] = [1, 2, 3, 4, 5, 6].map(|n| Digest([n; 32]));
    for (name, ids) in [("bank_web", &[one][..]), ("bank_api", &[amd, arm]), ("shop_web", &[own]), ("base", &[base])] {
        w.upload(Principal::Root, name, ids).unwrap();
    }
    for _ in 0..2 {
        for image in [spellings("bank_web", one), spellings("bank_api", amd), spellings("bank_api", arm)].concat() {
            assert!(!w.may_have_image(ana, &image) && w.may_have_image(guest, &image), "{image}");
        }
        for image in [spellings("shop_web", own), spellings("base", base), spellings("nginx", pulled)].concat() {
            assert!(w.may_have_image(ana, &image), "{image}");
        }
        let refusal = w.state.rights(ana).may_read_image(&one.to_string()).unwrap_err().to_string();
        assert!(!refusal.contains("bank"), "{refusal}");
        w.forget_uploads();
    }
}

#[test]
fn an_own_upload_opens_only_its_own_id() {
    let mut w = world();
    let (ana, theirs, mut similar) = (w.user("ana", &["deploy:shop"]), Digest([1; 32]), Digest([1; 32]));
    similar.0[31] = 0;
    w.upload(Principal::Root, "bank_web", &[theirs]).unwrap();
    w.upload(ana, "shop_web", &[similar]).unwrap();
    assert!(w.may_have_image(ana, &similar.to_string()) && !w.may_have_image(ana, "010101010101"));
    w.upload(ana, "shop_same", &[theirs]).unwrap();
    assert!(w.may_have_image(ana, &theirs.to_string()));
}

#[test]
fn a_team_cannot_block_an_upload_by_naming_it_first() {
    let mut w = world();
    let (ana, bob) = (w.user("ana", &["deploy:shop"]), w.user("bob", &["deploy:bank"]));
    assert_eq!(lacking(w.by(ana, None, create(running("shop_x", "bank_web:2")))).as_deref(), Some("use:bank"));
    w.upload(bob, "bank_web:2", &[Digest([1; 32])]).unwrap();
    assert!(w.may_have_image(ana, "loaded_by_root:1"), "no stack or team has this prefix");
}

#[test]
fn an_upload_stays_its_stacks_when_its_name_passes_to_another() {
    let mut w = world();
    let (ana, eve) = (w.user("ana", &["deploy:shop"]), w.user("eve", &["deploy:shop_eu"]));
    let (hers, theirs) = (Digest([1; 32]), Digest([2; 32]));
    w.upload(ana, "shop_eu_old", &[hers]).unwrap();
    w.by(ana, None, deploy("shop", running("shop_eu_old", "shop_eu_old"))).unwrap();
    w.by(ana, None, remove("shop")).unwrap();
    w.apply(deploy("shop_eu", service("shop_eu_db", 1, &[]))).unwrap();
    assert!(!w.state.rights(eve).knows_image("shop_eu_old") && !w.state.rights(eve).knows_image(&hers.to_string()));

    w.upload(eve, "shop_eu_web", &[theirs]).unwrap();
    w.apply(remove("shop_eu")).unwrap();
    w.remove_another_stack();
    assert!(!w.may_have_image(ana, "shop_eu_web") && !w.may_have_image(ana, &theirs.to_string()));
    assert!(lacking(w.upload(ana, "shop_eu_web", &[hers])).is_some());
}

#[test]
fn a_service_with_an_image_that_level_6_has_accepted_runs_on_and_is_closed_to_its_user() {
    let mut w = World::at(Level(6));
    let ana = w.user("ana", &["deploy:shop"]);
    w.upload(Principal::Root, "bank_web", &[Digest([1; 32])]).unwrap();
    w.by(ana, None, create(running("shop_a", "010101010101"))).unwrap();
    w.upgrade();
    let id = w.state.find_service("shop_a").unwrap().id;
    assert_eq!(w.orchestrate(vec![w.create(id, 1, Some(1))]), 1);
    assert!(w.state.rights(ana).may_enter(w.task(id, 1)).is_err());
    assert!(lacking(w.edit(ana, "shop_a", |spec| spec.container.args = vec!["cat".into()])).is_some());
    w.edit(ana, "shop_a", |spec| spec.container.image = "nginx".into()).unwrap();
}

#[test]
fn a_route_on_the_name_of_another_stack_needs_the_grant_for_as_long_as_it_stays() {
    let mut w = World::three_nodes();
    let ana = w.user("ana", &["deploy:shop", "use:bank"]);
    let [_, web] = ["bank_web", "shop_web"].map(|name| w.service(service(name, 1, &[])));
    w.set_routes(Principal::Root, "bank_web", &["bank.test:80"]).unwrap();
    w.set_routes(ana, "shop_web", &["bank.test/login:80"]).unwrap();
    w.orchestrate(vec![w.create(web, 1, Some(1))]);
    w.state.rights(ana).may_enter(w.task(web, 1)).unwrap();
    w.regrant("ana", &[], &["use:bank"]);
    assert!(lacking(w.edit(ana, "shop_web", |spec| spec.container.image = "other".into())).is_some());
    assert!(w.state.rights(ana).may_enter(w.task(web, 1)).is_err());
    w.set_routes(ana, "shop_web", &[]).unwrap();
}

#[test]
fn a_name_passes_to_the_stack_to_which_an_admin_moves_it() {
    let (root, share) = (Principal::Root, "host=pay.test,port=80,weight=100");
    let mut first = World::three_nodes();
    let (ana, bob) = (first.user("ana", &["deploy:shop"]), first.user("bob", &["deploy:bank"]));
    let guest = first.user("cy", &["deploy:bank", "use:shop"]);
    for stack in ["shop", "bank"] {
        first.apply(deploy(stack, service(&format!("{stack}_web"), 1, &[]))).unwrap();
    }
    first.set_routes(ana, "shop_web", &["pay.test:80"]).unwrap();
    let (dropped, added) = (("shop_web", &[][..]), ("bank_web", &[share][..]));
    for (steps, owner) in [
        ([(ana, dropped), (root, added)], "bank"),
        ([(root, added), (root, dropped)], "bank"),
        ([(root, added), (ana, dropped)], "shop"),
        ([(ana, dropped), (guest, added)], "shop"),
    ] {
        let mut w = first.clone();
        for (by, (name, routes)) in steps {
            w.set_routes(by, name, routes).unwrap();
        }
        assert_eq!(w.owner_of_name("pay.test"), owner, "{steps:?}");
        assert_eq!(w.set_routes(ana, "shop_web", &["pay.test/a:80"]).is_ok(), owner == "shop");
        assert_eq!(w.set_routes(bob, "bank_web", &["pay.test/b:80"]).is_ok(), owner == "bank");
    }
    first.set_routes(root, "bank_web", &["pay.test/b:80"]).unwrap();
    first.apply(remove("shop")).unwrap();
    first.edit(root, "bank_web", |spec| spec.mode = Mode::Replicated { replicas: 2 }).unwrap();
    assert_eq!(first.owner_of_name("pay.test"), "shop", "it may be deployed again");
}

#[test]
fn the_upgrade_passes_on_a_name_that_an_admin_has_moved() {
    for (grants, owner) in [(&["deploy:bank"][..], "bank"), (&["deploy:bank", "use:shop"], "shop")] {
        let mut w = World::at(Level(6));
        w.user("bob", grants);
        ["shop_web", "bank_web"].into_iter().for_each(|name| _ = w.service(service(name, 1, &[])));
        for (name, routes) in [("shop_web", &["pay.test:80"][..]), ("shop_web", &[]), ("bank_web", &["pay.test:80"])] {
            w.set_routes(Principal::Root, name, routes).unwrap();
        }
        assert_eq!(w.owner_of_name("pay.test"), "shop", "level 6 is as it was");
        w.upgrade();
        assert_eq!(w.owner_of_name("pay.test"), owner);
    }
}

#[test]
fn another_team_gets_neither_the_claims_of_a_removed_service_nor_its_volume_without_a_name() {
    let mut w = World::three_nodes();
    let (ana, eve) = (w.user("ana", &["deploy:shop"]), w.user("eve", &["deploy:shop_eu"]));
    let db = || service("shop_eu_db", 1, &[]);
    let owners = |w: &World| [ana, eve].map(|user| w.state.rights(user).has(Right::Deploy, Object::Volume(UNNAMED)));
    let abandon =
        || Command::ChangeData { change: DataChange::Abandon { slot: "shop_eu_db.1".parse().unwrap(), volume: None } };
    w.leave_data("shop", db(), ("unnamed:/data", UNNAMED));
    assert_eq!(owners(&w), [true, false]);
    w.clone().by(ana, None, deploy("shop", db())).unwrap();
    assert!(lacking(w.by(eve, None, abandon())).is_some() && w.by(eve, None, deploy("shop_eu", db())).is_err());
    for command in [deploy("shop_eu", db()), create(db())] {
        assert!(matches!(w.apply(command), Err(Rejection::NameTaken { .. })));
    }

    let mut given_up = w.clone();
    given_up.by(ana, None, abandon()).unwrap();
    given_up.by(eve, None, deploy("shop_eu", db())).unwrap();
    assert_eq!(owners(&given_up), [true, false]);

    w.regrant("eve", &["deploy:shop"], &[]);
    w.by(eve, None, deploy("shop_eu", db())).unwrap();
    w.regrant("eve", &[], &["deploy:shop"]);
    assert_eq!(owners(&w), [false, true], "it was handed over");
}

#[test]
fn a_claimed_volume_with_a_name_stays_its_stacks_and_does_not_pass_to_a_stack_that_uses_it() {
    for (volume, owners) in [("shop_eu_data", [true, false]), ("bank_data", [false, true])] {
        let mut w = World::three_nodes();
        let (ana, bob) = (w.user("ana", &["deploy:shop"]), w.user("bob", &["deploy:bank"]));
        w.leave_data("shop", mounting("shop_db", volume), (volume, volume));
        w.apply(deploy("shop_eu", service("shop_eu_web", 1, &[]))).unwrap();
        assert_eq!([ana, bob].map(|user| w.state.rights(user).has(Right::Deploy, Object::Volume(volume))), owners);
    }
}

#[test]
fn the_claims_that_level_6_has_left_keep_their_owner() {
    let mut w = World::at(Level(6));
    let ana = w.user("ana", &["deploy:shop"]);
    w.leave_data("shop_eu", mounting("shop_eu_db", "media"), ("media", "media"));
    w.upgrade();
    w.remove_another_stack();
    assert!(matches!(w.by(ana, None, create(service("shop_eu_db", 1, &[]))), Err(Rejection::NameTaken { .. })));
}

#[test]
fn a_team_sees_the_past_of_a_name_back_to_the_last_service_of_another_team() {
    let mut w = World::three_nodes();
    let ana = w.user("ana", &["deploy:shop"]);
    let mut services = Vec::new();
    for stack in ["shop", "shop_eu", "shop", "shop"] {
        w.apply(deploy(stack, service("shop_eu_db", 1, &[]))).unwrap();
        services.push(w.state.find_service("shop_eu_db").unwrap().clone());
        if services.len() < 4 {
            w.apply(remove(stack)).unwrap();
            w.remove_another_stack();
        }
    }
    let rights = w.state.rights(ana);
    assert_eq!(Vec::from_iter(services.iter().map(|service| rights.sees(service))), [true, false, true, true]);
    assert_eq!(rights.sees_name_since(&services[3]), services[2].created);
}

#[test]
fn a_snapshot_without_tags_does_not_pass_to_another_team_with_the_name_of_its_service() {
    let snapshot = Snapshot { id: "0123abcd".parse().unwrap(), time: Timestamp(1), pause: Default::default() };
    let listed = Listed { host: "shop_eu_db.1".into(), snapshot, long_id: String::new(), tags: None };
    for stack in ["shop", "shop_eu"] {
        let mut w = World::three_nodes();
        let (ana, eve) = (w.user("ana", &["deploy:shop"]), w.user("eve", &["deploy:shop_eu"]));
        w.apply(deploy("shop_eu", service("shop_eu_db", 1, &[]))).unwrap();
        w.apply(remove("shop_eu")).unwrap();
        w.remove_another_stack();
        w.apply(deploy(stack, service("shop_eu_db", 1, &[]))).unwrap();
        let owner = w.state.snapshot_owner(&"shop_eu_db".parse().unwrap(), &listed);
        assert_eq!(
            [ana, eve].map(|user| w.state.rights(user).sees(w.state.object_of_snapshots(&owner))),
            [false, true],
            "{stack}"
        );
    }
}

#[test]
fn the_names_of_a_removed_stack_stay_closed_while_it_has_a_team_or_has_left_something() {
    for (has_team, has_job) in [(true, false), (false, true), (false, false)] {
        let mut w = world();
        let ana = w.user("ana", &["deploy:shop"]);
        has_team.then(|| w.user("eve", &["deploy:shop_eu"]));
        w.apply(deploy("shop_eu", service("shop_eu_db", 1, &[]))).unwrap();
        if has_job {
            w.apply(Command::CreateContainer { node: NodeId(1), spec: Box::new(run("shop_eu_job", vec![])) }).unwrap();
        }
        w.apply(remove("shop_eu")).unwrap();
        w.remove_another_stack();
        assert_eq!(w.state.rights(ana).sees(Object::Named("shop_eu_job")), !has_team && !has_job);
    }
}

#[test]
fn only_the_newest_removed_services_and_those_with_claims_keep_their_owner() {
    let mut w = World::three_nodes();
    let bob = w.user("bob", &["deploy:bank"]);
    w.leave_data("bank", mounting("ledger", "media"), ("media", "media"));
    let mut jobs = Vec::new();
    for _ in 0..1030 {
        w.apply(deploy("bank", service("job", 0, &[]))).unwrap();
        jobs.push(w.state.find_service("job").unwrap().id);
        w.apply(remove("bank")).unwrap();
    }
    let rights = w.state.rights(bob);
    jobs.drain(..6).for_each(|id| assert!(!rights.sees(Object::Service(id, "job"))));
    assert!(jobs.iter().all(|id| rights.sees(Object::Service(*id, "job"))));
    assert!(rights.sees(w.state.object_of_service("ledger")));
}
