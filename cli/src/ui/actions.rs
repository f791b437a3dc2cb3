//! What the page of `shoal ui --write` can change. Each action first tells what it will do, and its command.

use serde::Serialize;
use sha2::{Digest as _, Sha256};
use shoal_client::{Client, drain::Drain, request_id, services, snapshots};
use shoal_docker::text::without_digest;
use shoal_proto::pb;

use crate::failure::{Exit, Failure};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Scale(u32),
    Restart,
    RollBack,
    Snapshot,
    Drain,
    Activate,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Plan {
    sentences: Vec<String>,
    command: String,
    /// Stands for the state for which the sentences hold.
    version: String,
}

impl Action {
    pub(super) fn parse(name: &str, replicas: &str) -> Result<Self, Failure> {
        Ok(match name {
            "scale" => Self::Scale(replicas.parse().map_err(|_| Failure::usage("expected a number of replicas"))?),
            "restart" => Self::Restart,
            "rollback" => Self::RollBack,
            "snapshot" => Self::Snapshot,
            "drain" => Self::Drain,
            "activate" => Self::Activate,
            _ => return Err(Failure::usage("there is no such action")),
        })
    }

    /// Changes nothing. `target` is a service, or a host.
    pub(super) async fn plan(self, client: &Client, target: &str) -> Result<Plan, Failure> {
        let (verb, sentences, version) = match self {
            Self::Drain => {
                let (sentences, version) = drain_plan(client, target).await?;
                ("node update --availability drain", sentences, version)
            }
            Self::Activate => {
                let sentence = "The host takes tasks again. Those that wait for a host, and those of global services and of \
                                services with --rebalance auto, may go there at once.";
                ("node update --availability active", vec![sentence.to_owned()], String::new())
            }
            Self::Scale(_) | Self::Restart | Self::RollBack | Self::Snapshot => {
                let found = services::one(client, target).await?;
                let (verb, sentences) = self.service_plan(&found)?;
                (verb, sentences, found.version.to_string())
            }
        };
        let count = if let Self::Scale(replicas) = self { format!("={replicas}") } else { String::new() };
        Ok(Plan { sentences, command: format!("shoal {verb} {target}{count}"), version })
    }

    fn service_plan(self, found: &pb::Service) -> Result<(&'static str, Vec<String>), Failure> {
        let (before, mut after) = (found.spec.clone().unwrap_or_default(), found.spec.clone().unwrap_or_default());
        self.alter(&mut after, found)?;
        let image = |spec: &pb::ServiceSpec| spec.container.as_ref().map(|it| it.image.clone()).unwrap_or_default();
        let (name, tasks) = (&before.name, found.wanted);
        let in_turn = "They are replaced in turn, as the service's update settings say.".to_owned();
        Ok(match self {
            Self::Scale(replicas) => {
                let effect = match replicas {
                    0 => "All of its tasks stop, so it answers nobody. Their volumes stay.",
                    _ if replicas < tasks => "The managers choose the tasks that stop. Their volumes stay.",
                    _ => "The tasks that run are not touched.",
                };
                (
                    "service scale",
                    vec![format!("The replicas of {name} go from {tasks} to {replicas}."), effect.to_owned()],
                )
            }
            Self::Restart => (
                "service update --force",
                vec![format!("All tasks of {name} restart, with the same version."), in_turn],
            ),
            Self::RollBack => {
                let change = match (image(&before), image(&after)) {
                    (now, then) if now == then => "its previous settings, with the same image".to_owned(),
                    (now, then) if without_digest(&now) == without_digest(&then) => {
                        format!("the previous build of {}", without_digest(&now))
                    }
                    (now, then) => format!(
                        "{} instead of {}, with the settings of that version",
                        without_digest(&then),
                        without_digest(&now)
                    ),
                };
                (
                    "service rollback",
                    vec![format!("The tasks of {name} get {change}."), in_turn, "Data is not rolled back.".to_owned()],
                )
            }
            Self::Snapshot | Self::Drain | Self::Activate => {
                ("snapshot create", vec![format!("The volumes of {name} are saved. Each task is frozen for a moment.")])
            }
        })
    }

    fn alter(self, spec: &mut pb::ServiceSpec, found: &pb::Service) -> Result<(), Failure> {
        match self {
            Self::Scale(replicas) => *spec = shoal_flags::service::scale(spec.clone().try_into()?, replicas)?.into(),
            Self::Restart if services::is_paused(found) || found.outdated > 0 => {
                let why = "not all of its tasks have its newest version, and a restart would give them that; wait for the \
                           update, or roll it back";
                return Err(Failure::new(Exit::Conflict, why));
            }
            Self::Restart => spec.forced = spec.forced.wrapping_add(1),
            Self::RollBack => services::roll_back(spec, &found.earlier, None)?,
            Self::Snapshot | Self::Drain | Self::Activate => {}
        }
        Ok(())
    }

    /// Returns what to tell the user. Nothing is changed unless the plan still has this `version`.
    pub(super) async fn run(self, client: &Client, target: &str, version: &str) -> Result<Vec<String>, Failure> {
        let availability = match self {
            Self::Drain if drain_plan(client, target).await?.1 != version => {
                return Err(Failure::new(
                    Exit::Conflict,
                    "the drain would stop other tasks by now; look at it, and try again",
                ));
            }
            Self::Drain => pb::Availability::Drain,
            Self::Activate => pb::Availability::Active,
            Self::Snapshot => return snapshot(client, target).await,
            Self::Scale(_) | Self::Restart | Self::RollBack => {
                let alter = |spec: &mut pb::ServiceSpec, found: &pb::Service| match found.version.to_string() == version
                {
                    true => self.alter(spec, found),
                    false => Err(Failure::new(
                        Exit::Conflict,
                        "the service has changed meanwhile; look at it, and try again",
                    )),
                };
                return Ok(accepted(services::change(client, target, self == Self::RollBack, alter).await?.1.warnings));
            }
        };
        let (node, availability) = (target.to_owned(), availability.into());
        let request = pb::UpdateNodeRequest { node, availability, request_id: request_id(), ..Default::default() };
        let pb::UpdateNodeReply { stopped, warnings } = client.control().update_node(request).await?.into_inner();
        Ok(accepted(stopped.iter().map(stops).chain(warnings).collect()))
    }
}

fn accepted(warnings: Vec<String>) -> Vec<String> {
    ["The managers have accepted the change. The page shows its progress.".to_owned()]
        .into_iter()
        .chain(warnings)
        .collect()
}

fn stops(task: &pb::StoppedTask) -> String {
    format!("{} stops: {}.", task.name, task.why)
}

/// The sentences, and a digest of the tasks that stop.
async fn drain_plan(client: &Client, node: &str) -> Result<(Vec<String>, String), Failure> {
    let stopped = Drain::plan(client, node).await?.stops(false);
    let digest =
        stopped.iter().fold(Sha256::new(), |digest, task| digest.chain_update(task.id.to_be_bytes())).finalize();
    let first = "The host takes no new tasks. Its replicas move to other hosts, and stay if none can take them. Its standalone \
                 containers run on.";
    let version = String::from_iter(digest.iter().map(|byte| format!("{byte:02x}")));
    Ok(([first.to_owned()].into_iter().chain(stopped.iter().map(stops)).collect(), version))
}

async fn snapshot(client: &Client, service: &str) -> Result<Vec<String>, Failure> {
    let request = pb::CreateSnapshotRequest { service: service.to_owned(), request_id: request_id() };
    let request = client.snapshots().create_snapshot(request).await?.into_inner();
    let done = snapshots::wait(client, &request, || false, |_| {}).await?;
    if !done.error.is_empty() {
        return Err(Failure::new(Exit::General, done.error));
    }
    Ok(done.snapshots.iter().map(|it| format!("{} has snapshot {}.", it.slot, it.id)).chain(request.warnings).collect())
}
