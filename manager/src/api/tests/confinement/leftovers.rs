//! The law of leftovers: whatever is removed, created again, restored or handed over, ana never gets what the stack
//! `shop_eu` has left. Its names are hers while it does not exist, so only recorded owners can keep her out.
//!
//! The history notes each volume, image and routed name that it gives to another team. After each step, ana tries them all.

use prost::Message;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use shoal_common::{
    NodeId,
    data::{SlotName, VolumeInstanceId},
    service::VolumeName,
    setting::KEEP,
    snapshot::{OrderStatus, Snapshot, replaced_name},
    task::TaskState,
    upload::{Blob, Digest, Variant},
};
use shoal_proto::{
    Call,
    pb::{self, control_server::Control as _},
};
use shoal_rt::clock;
use shoal_state::{
    Cause, Command, Proposal, Reply, SnapshotChange, TaskChange, Upload, UploadChange, UserChange, VolumesReport,
};
use std::{collections::BTreeSet, time::Duration};
use tonic::{Code, Request};

use super::{
    SPARE_HISTORIES, first_seed_and_histories,
    teams::{Answer, CANARY, Teams, service, volume},
};

const STEPS: u8 = 40;
const NODE: NodeId = NodeId(1);
const STACK: &str = "shop_eu";
/// The service that both teams want.
const DB: &str = "shop_eu_db";
/// None of these calls waits for anything.
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Deploy,
    Restore,
    Remove,
    RemoveAnotherStack,
    RemoveVolumes,
    ForgetUploads,
    HandOver,
    CreateHers,
    RemoveHers,
}

impl Step {
    const ALL: [Self; 9] = [
        Self::Deploy,
        Self::Restore,
        Self::Remove,
        Self::RemoveAnotherStack,
        Self::RemoveVolumes,
        Self::ForgetUploads,
        Self::HandOver,
        Self::CreateHers,
        Self::RemoveHers,
    ];
}

/// A cluster, and what other teams have in it.
struct History {
    teams: Teams,
    rng: StdRng,
    volumes: BTreeSet<VolumeName>,
    /// Each repository with its ID.
    images: Vec<(String, Digest)>,
    names: Vec<String>,
}

impl History {
    async fn begin(seed: u64) -> Self {
        let teams = Teams::set(&["deploy:shop", "use:apps"]).await;
        let (name, grants) = ("eve".parse().unwrap(), ["deploy:shop_eu".parse().unwrap()].into());
        teams.stage.propose(Command::ChangeUser { change: UserChange::Create { name, grants } }).await;
        Self { teams, rng: StdRng::seed_from_u64(seed), volumes: BTreeSet::new(), images: vec![], names: vec![] }
    }

    async fn call(&self, call: Call, message: &impl Message) -> Answer {
        self.teams.call_within(PATIENCE, call, message).await
    }

    async fn create(&self, spec: pb::ServiceSpec) -> Answer {
        self.call(Call::ControlCreateService, &pb::CreateServiceRequest { spec: Some(spec), ..Default::default() })
            .await
    }

    async fn remove(&self, service: &str) -> Answer {
        let request = pb::RemoveServiceRequest { service: service.into(), ..Default::default() };
        self.call(Call::ControlRemoveService, &request).await
    }

    /// Returns whether the step was possible. `n` is a number that no other step has.
    async fn take(&mut self, step: Step, n: u8) -> bool {
        match step {
            Step::Deploy => self.deploy(n).await,
            Step::Restore => self.restore().await,
            Step::Remove => self.remove_stack(STACK).await,
            Step::RemoveAnotherStack => {
                self.deploy_stack("a_b", service("a_b_web", &[], |_| {})).await && self.remove_stack("a_b").await
            }
            Step::RemoveVolumes => {
                let is_unused = self.teams.state().await.stacks.keys().all(|stack| stack.as_str() != STACK)
                    && !self.volumes.is_empty();
                if is_unused {
                    let gone = std::mem::take(&mut self.volumes);
                    self.report(&gone, &[]).await;
                }
                is_unused
            }
            Step::ForgetUploads => self.forget_uploads().await,
            Step::HandOver => self.hand_over(n).await,
            Step::CreateHers => self.create(service(DB, &[], |_| {})).await.code == Code::Ok,
            Step::RemoveHers => self.remove(DB).await.code == Code::Ok,
        }
    }

    async fn deploy_stack(&self, name: &str, spec: pb::ServiceSpec) -> bool {
        let request = pb::DeployStackRequest { name: name.into(), services: vec![spec], ..Default::default() };
        self.teams.stage.control.deploy_stack(Request::new(request)).await.is_ok()
    }

    async fn remove_stack(&self, name: &str) -> bool {
        let request = pb::RemoveStackRequest { name: name.into(), ..Default::default() };
        let is_removed = self.teams.stage.control.remove_stack(Request::new(request)).await.is_ok();
        self.end_stopping_tasks().await;
        is_removed
    }

    async fn end_stopping_tasks(&self) {
        for task in self.teams.state().await.tasks.values().filter(|task| task.is_stopping()) {
            self.teams.stage.report(NODE, task.id, TaskState::Shutdown).await;
        }
    }

    /// The host reports that some volumes are gone, and that it has new ones.
    async fn report(&self, gone: &BTreeSet<VolumeName>, new: &[(VolumeName, VolumeInstanceId)]) {
        let state = self.teams.state().await;
        let (mut volumes, mut instances) = ((*state.volumes[&NODE]).clone(), (*state.instances[&NODE]).clone());
        volumes.retain(|name, _| !gone.contains(name));
        let removed = gone.iter().filter_map(|name| instances.remove(name)).collect();
        volumes.extend(new.iter().map(|(name, _)| (name.clone(), None)));
        instances.extend(new.iter().cloned());
        let volumes = vec![VolumesReport { node: NODE, volumes, instances, removed, mounts: Default::default() }];
        self.teams.stage.propose(Command::ReportContainers { reports: vec![], volumes }).await;
    }

    /// Deploys the other stack with a new upload and a new volume, and runs its task.
    async fn deploy(&mut self, n: u8) -> bool {
        if self.teams.state().await.find_service(DB).is_some() {
            return false;
        }
        let (repository, id) = (format!("{DB}{n}"), Digest([100 + n; 32]));
        let variants = vec![Variant { platform: None, config: Blob { digest: id, bytes: 1 }, layers: vec![] }];
        let (name, holders) = (repository.parse().unwrap(), [NODE].into());
        let change = UploadChange::Add { name, is_unnamed: false, stack: None, variants, holders };
        self.teams.stage.propose(Command::ChangeUploads { change }).await;
        // The file defines the volume under her prefix, or calls it external, or the volume has no name.
        let (name, mount) = match self.rng.random_range(0..3) {
            0 => (format!("shop_ledger{n}"), Some(volume(STACK, ""))),
            1 => (format!("{STACK}_data{n}"), Some(pb::Mount { volume_labels: [].into(), ..volume(STACK, "") })),
            _ => (format!("{DB}.1-{n}"), None),
        };
        let source = if mount.is_some() { name.clone() } else { format!("unnamed:/data{n}") };
        let mut spec = service(DB, &[], |it| {
            it.image.clone_from(&repository);
            it.mounts.extend(mount.map(|mount| pb::Mount { source: name.clone(), ..mount }));
        });
        // Each deploy has another image.
        (0..n).for_each(|earlier| KEEP.add(&mut spec.labels, &format!("/data{earlier}")));
        assert!(self.deploy_stack(STACK, spec).await, "a stack can always return to its own leftovers");
        let name: VolumeName = name.parse().unwrap();
        self.report(&BTreeSet::new(), &[(name.clone(), VolumeInstanceId(100 + u64::from(n)))]).await;
        let stage = &self.teams.stage;
        let task = stage.start(self.teams.state().await.find_service(DB).unwrap().id.0, 1, NODE).await;
        let changes = vec![TaskChange::Claim { task, volumes: [(source, name.clone())].into() }];
        stage.propose(Command::Orchestrate { changes }).await;
        self.volumes.insert(name);
        self.images.push((repository, id));
        true
    }

    /// Restores the other stack's slot. Its host then has each volume twice, and the old data under a new name.
    async fn restore(&mut self) -> bool {
        let (stage, slot): (_, SlotName) = (&self.teams.stage, format!("{DB}.1").parse().unwrap());
        let old = self.teams.state().await.snapshot_volumes(&slot);
        if old.is_empty() {
            return false;
        }
        let request = SnapshotChange::RequestRestore { slot: slot.clone(), snapshot: None, to: None, plan: None };
        let Reply::Logged(entry) = stage.propose(request.into()).await else { panic!("a request is logged") };
        stage
            .propose(
                SnapshotChange::Fetch { slot: slot.clone(), node: NODE, cause: Cause::Request(entry), plan: None }
                    .into(),
            )
            .await;
        let order = self.teams.state().await.snapshots.order_of(&slot).unwrap().assigned.clone();
        let snapshot = Snapshot { id: "0123abcd".parse().unwrap(), time: clock::now(), pause: Duration::ZERO };
        let status = OrderStatus::Done(snapshot);
        stage.propose(SnapshotChange::Report { node: NODE, order: order.number, status }.into()).await;
        assert_eq!(self.teams.state().await.snapshot_volumes(&slot), order.volumes);
        self.end_stopping_tasks().await;
        let replaced = Vec::from_iter(old.iter().map(|(name, instance)| (replaced_name(name, *instance), *instance)));
        self.volumes.extend(replaced.iter().map(|(name, _)| name.clone()));
        self.report(&BTreeSet::new(), &Vec::from_iter(replaced.into_iter().chain(order.volumes))).await;
        true
    }

    /// The managers forget the unused uploads of the other stack. Hosts would still have their copies.
    async fn forget_uploads(&self) -> bool {
        let (stage, before) = (&self.teams.stage, self.teams.state().await);
        // Ended tasks hold on to their images.
        let ended = before.tasks.values().filter(|task| task.status.state.is_terminal());
        let changes = ended.map(|task| TaskChange::Forget { task: task.id }).collect();
        stage.propose(Command::Orchestrate { changes }).await;
        let names = before.upload_names.keys().filter(|name| name.to_string().starts_with(STACK)).cloned().collect();
        stage.propose(Command::ChangeUploads { change: UploadChange::Remove { names } }).await;
        let now = clock::now();
        for at in [now, now + Upload::GRACE] {
            let command = Command::ChangeUploads { change: UploadChange::Sweep };
            let proposal = Proposal { by: None, at, request: None, command };
            stage.manager.consensus.propose(proposal).await.unwrap().1.unwrap();
        }
        self.teams.state().await.uploads.len() < before.uploads.len()
    }

    /// She routes a name and drops it, and root gives it to bank.
    async fn hand_over(&mut self, n: u8) -> bool {
        let name = format!("pay{n}.localhost");
        let routed =
            |service_name| pb::ServiceSpec { routes: vec![format!("{name}:80")], ..service(service_name, &[], |_| {}) };
        assert_eq!(self.create(routed("shop_pay")).await.code, Code::Ok);
        assert_eq!(self.remove("shop_pay").await.code, Code::Ok);
        assert!(self.deploy_stack("bank", routed("bank_pay")).await);
        self.names.push(name);
        true
    }

    /// What ana has got of the other teams, if anything.
    async fn search(&self) -> Result<(), String> {
        let refused = |answer: Answer, what: &dyn std::fmt::Display| match answer.code {
            Code::PermissionDenied => Ok(()),
            _ => Err(format!("she is not refused {what}: {answer:?}")),
        };
        let claims = self.call(Call::ControlListClaims, &pb::ListClaimsRequest::default()).await;
        for name in &self.volumes {
            let export = pb::ExportVolumeRequest { name: name.to_string(), ..Default::default() };
            refused(self.call(Call::NodeDiskExportVolume, &export).await, name)?;
            let mount = pb::Mount { volume_labels: [].into(), ..volume("", name.as_str()) };
            refused(self.create(service("shop_x", &[], |it| it.mounts.push(mount))).await, name)?;
            if claims.text.contains(name.as_str()) {
                return Err(format!("she sees or has a claim on {name}"));
            }
        }
        for (repository, id) in &self.images {
            for image in [format!("{repository}@{id}"), id.to_string(), id.to_string()[7..19].to_owned()] {
                let inspect = pb::InspectImageRequest { reference: image.clone() };
                refused(self.call(Call::NodeContainersInspectImage, &inspect).await, &image)?;
                refused(self.create(service("shop_x", &[], |it| it.image.clone_from(&image))).await, &image)?;
            }
        }
        for name in &self.names {
            let spec = pb::ServiceSpec { routes: vec![format!("{name}/a:80")], ..service("shop_x", &[], |_| {}) };
            refused(self.create(spec).await, name)?;
        }
        let log = self.call(Call::ControlRouteLogs, &pb::RouteLogsRequest::default()).await;
        let images = self.call(Call::NodeDiskListImages, &pb::ListImagesRequest {}).await;
        for (answer, own) in [(log, "shop_web"), (images, "shop_app"), (claims, "shop_data")] {
            if answer.text.contains(CANARY) || !answer.text.contains(own) {
                return Err(format!("she must get her {own}, and nothing of the others: {answer:?}"));
            }
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_gets_nothing_that_another_team_has_left() {
    let ((first, histories), mut untested) = (first_seed_and_histories(), BTreeSet::from(Step::ALL));
    for seed in first..first + histories + SPARE_HISTORIES {
        let (mut history, mut taken) = (History::begin(seed).await, Vec::new());
        for n in 0..STEPS {
            let step = *Step::ALL.choose(&mut history.rng).unwrap();
            if history.take(step, n).await {
                taken.push(step);
                untested.remove(&step);
                history.search().await.unwrap_or_else(|found| panic!("seed {seed}: {found}\nafter {taken:?}"));
            }
        }
        if seed + 1 >= first + histories && untested.is_empty() {
            return;
        }
    }
    panic!("these steps were never possible: {untested:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_record_of_a_refused_snapshot_or_restore_has_its_target() {
    for grant in ["deploy:shop", "view:shop"] {
        let teams = Teams::set(&[grant]).await;
        let create = pb::CreateSnapshotRequest { service: "bank_db".into(), ..Default::default() };
        teams.call_within(PATIENCE, Call::SnapshotsCreateSnapshot, &create).await;
        let restore = pb::RestoreSnapshotRequest { slot: "bank_db.1".into(), ..Default::default() };
        teams.call_within(PATIENCE, Call::SnapshotsRestoreSnapshot, &restore).await;
        let state = teams.state().await;
        let refused = state.audit.iter().filter(|record| record.refusal.is_some());
        let refused = Vec::from_iter(refused.map(|record| (record.action.as_str(), record.target.as_str())));
        assert_eq!(refused, [("CreateSnapshot", "bank_db"), ("RestoreSnapshot", "bank_db.1")], "{grant}");
    }
}
