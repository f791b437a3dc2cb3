//! Uploads: what a name is pinned to, who may use it, and what the cleanup takes.

use proptest::{prelude::*, test_runner::RngSeed};
use shoal_common::{
    LogIndex, NodeId, Reference, Timestamp,
    node::Role,
    service::{Mode, ServiceSpec},
    upload::{Blob, Digest, Variant},
};
use shoal_state::{Command, Proposal, Sweeps, Upload, UploadChange};

use crate::{
    rights::{deploy, lacking},
    world::{World, service},
};

fn add_for(name: &str, version: u8, platform: &str) -> Command {
    let config = Blob { digest: Digest([version; 32]), bytes: 1 };
    let variants = vec![Variant { platform: Some(platform.parse().unwrap()), config, layers: vec![] }];
    let (name, holders) = (name.parse().unwrap(), [NodeId(1)].into());
    Command::ChangeUploads { change: UploadChange::Add { name, is_unnamed: false, stack: None, variants, holders } }
}

fn add(name: &str, version: u8) -> Command {
    add_for(name, version, "linux/amd64")
}

fn running(name: &str, image: &str) -> ServiceSpec {
    let mut spec = service(name, 1, &[]);
    spec.container.image = image.to_owned();
    spec
}

impl World {
    fn image_of(&self, service: &str) -> &str {
        &self.state.find_service(service).unwrap().spec.container.image
    }

    fn change(&mut self, name: &str, change: impl FnOnce(&mut ServiceSpec)) {
        let Some(present) = self.state.find_service(name) else { return };
        let (service, version, mut spec) = (present.id, present.version, Box::new(present.spec.clone()));
        change(&mut spec);
        self.apply(Command::UpdateService { service, version, spec, rollback: false }).unwrap();
    }

    /// Sweeps now, and again when the grace has passed.
    fn sweep(&mut self) {
        for later in [0, Upload::GRACE.as_millis() as u64] {
            let index = LogIndex(self.state.applied.0 + 1);
            let (at, before) = (Timestamp(index.0 * 1000 + later), self.state.clone());
            let command = Command::ChangeUploads { change: UploadChange::Sweep };
            crate::recorder::apply(&mut self.state, &Proposal { by: None, at, request: None, command }).unwrap();
            assert_eq!(Sweeps::default().is_due(&before, at), before.uploads != self.state.uploads);
        }
    }
}

#[test]
fn a_name_is_pinned_when_a_command_gives_it_and_not_when_a_service_is_scaled() {
    let mut w = World::three_nodes();
    w.service(running("old", "app"));
    w.apply(add("app", 1)).unwrap();
    w.service(running("new", "app:latest"));
    w.apply(add("app", 2)).unwrap();
    for name in ["old", "new"] {
        w.change(name, |spec| spec.mode = Mode::Replicated { replicas: 2 });
    }
    assert_eq!([w.image_of("old"), w.image_of("new")], ["app", &format!("app:latest@{}", Digest([1; 32]))]);
    w.change("new", |spec| spec.container.image = "app".to_owned());
    assert_eq!(w.image_of("new"), format!("app@{}", Digest([2; 32])));
    assert_eq!(w.state.find_service("new").unwrap().spec.placement.platforms, ["linux/amd64".parse().unwrap()]);
    let refusal = w.apply(add_for("app", 3, "linux/arm64")).unwrap_err().to_string();
    assert!(refusal.contains("built for linux/arm64, and the hosts are linux/amd64"), "{refusal}");
}

#[test]
fn a_team_uploads_and_runs_only_its_own_names() {
    let mut w = World::three_nodes();
    let ana = w.user("ana", &["deploy:shop"]);
    ["bank_app", "postgres:17"].into_iter().for_each(|name| _ = w.apply(add(name, 1)).unwrap());
    let mut privileged = running("shop_agent", "shop_agent");
    privileged.container.privileges.cap_add = vec!["SYS_ADMIN".to_owned()];
    w.service(privileged);
    let run = |image: &str| Command::CreateService { spec: Box::new(running("shop_web", image)) };
    for (command, grant) in [
        (add("shop_app", 2), None),
        (add("bank_app", 2), Some("deploy:bank")),
        (add("postgres:17", 2), Some("images")),
        (add("registry.test/shop_app", 2), Some("images")),
        (add("shop_agent", 2), Some("images")),
        (run("postgres:17"), None),
        (run("bank_app"), Some("use:bank")),
        (run(&format!("bank_app@{}", Digest([1; 32]))), Some("use:bank")),
    ] {
        let outcome = w.clone().by(ana, None, command.clone());
        assert_eq!((outcome.is_ok(), lacking(outcome).as_deref()), (grant.is_none(), grant), "{command:?}");
    }
}

#[test]
fn the_manager_with_the_only_copy_is_not_demoted() {
    let mut w = World::three_nodes();
    let give = |node, role| Command::UpdateNode {
        node: NodeId(node),
        availability: None,
        role: Some(role),
        labels_add: Default::default(),
        labels_remove: vec![],
    };
    let description =
        shoal_common::node::NodeDescription { level: w.state.level, ..w.state.nodes[&NodeId(2)].description.clone() };
    w.apply(Command::DescribeNode { node: NodeId(2), description }).unwrap();
    w.apply(add("app", 1)).unwrap();
    w.apply(give(2, Role::Manager)).unwrap();
    assert!(w.apply(give(1, Role::Worker)).unwrap_err().to_string().contains("only copy"));
    let has = w.state.uploads.keys().cloned().collect();
    w.apply(Command::ChangeUploads { change: UploadChange::Hold { node: NodeId(2), has, lacks: vec![] } }).unwrap();
    w.apply(give(1, Role::Worker)).unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// The law reads the state as text, so that it also finds a digest in a field that the cleanup has forgotten.
    #[test]
    fn the_cleanup_takes_exactly_the_images_that_nothing_names(steps in prop::collection::vec(0..8u8, 1..60)) {
        let mut w = World::three_nodes();
        for (version, step) in (1..).zip(steps) {
            let change = |change| Command::ChangeUploads { change };
            let _ = match step {
                0 | 1 => w.apply(add("shop_app", version)),
                2 | 3 if w.state.upload_names.is_empty() => continue,
                2 | 3 => w.apply(deploy("shop", running("shop_web", "shop_app"))),
                4 => w.apply(Command::RollBackStack { name: "shop".parse().unwrap(), to: None }),
                5 => w.apply(change(UploadChange::Remove { names: vec!["shop_app".parse().unwrap()] })),
                6 if version % 4 == 0 => w.apply(Command::RemoveStack { name: "shop".parse().unwrap() }),
                _ => {
                    let before = w.state.uploads.clone();
                    w.sweep();
                    let rest = format!("{:?}", (&w.state.services, &w.state.deploys, &w.state.upload_names));
                    let is_named = |key: &&Reference| rest.contains(key.tag_or_digest());
                    prop_assert_eq!(Vec::from_iter(w.state.uploads.keys()), Vec::from_iter(before.keys().filter(is_named)));
                    continue;
                }
            };
        }
    }
}

#[test]
fn an_upload_that_only_a_task_names_is_swept_when_that_task_is_forgotten() {
    let (mut w, mut sweeps) = (World::three_nodes(), Sweeps::default());
    w.apply(add("app", 1)).unwrap();
    w.apply(Command::CreateService { spec: Box::new(running("web", "app")) }).unwrap();
    let web = w.state.find_service("web").unwrap().id;
    w.orchestrate(vec![w.create(web, 1, Some(2))]);
    w.apply(add("app", 2)).unwrap();
    let task = w.task(web, 1);
    w.state.services.remove(&web);
    assert!(!sweeps.is_due(&w.state, Timestamp(0)));
    w.state.tasks.remove(&task);
    assert!(sweeps.is_due(&w.state, Timestamp(0)));
}
