//! Follows the drain of a node: which tasks it stops, why others stay, and whether the moved replicas serve again.

use shoal_common::{ServiceId, task::TaskState};
use shoal_proto::pb;
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;

use crate::{
    Client,
    recovery::{Outage, Recovery},
    state::TaskExt as _,
    wait,
};

/// The progress of a drain.
#[derive(Debug, Clone, Copy)]
pub enum Event<'a> {
    /// This many tasks are left on the node.
    Left(usize),
    /// These tasks of one service cannot move. Each reason is reported once for each service.
    Blocked { tasks: &'a [&'a str], why: &'a str },
    /// The node is empty, and a moved replica does not serve yet. The sentence names it.
    Recovering(&'a str),
}

/// A drain, from before its request.
#[derive(Debug)]
pub struct Drain<'a> {
    client: &'a Client,
    node: String,
    /// The tasks that the node had at first.
    tasks: Vec<pb::Task>,
}

impl<'a> Drain<'a> {
    /// Reads the node's tasks, and changes nothing.
    pub async fn plan(client: &'a Client, node: &str) -> Result<Self, Status> {
        let mut tasks = wait::tasks(client, "", node).await?;
        tasks.retain(|task| task.is_up());
        Ok(Self { client, node: node.to_owned(), tasks })
    }

    /// The tasks that the drain will stop without a successor.
    pub fn stops(&self, force: bool) -> Vec<pb::StoppedTask> {
        let stopped = self.tasks.iter().filter(|task| task.is_wanted()).filter_map(|task| {
            let why = Some(task.tie()).filter(|tie| !tie.is_empty()).or(force.then_some("the drain is forced"))?;
            Some(pb::StoppedTask { id: task.id, name: task.name.clone(), why: why.to_owned() })
        });
        stopped.collect()
    }

    /// Waits until the node has only tasks that cannot move.
    pub async fn settled(&self) -> Result<(), Status> {
        // A tied task that is still wanted waits for others, which may be blocked.
        let stays = |task: &pb::Task| task.is_blocked || (task.is_wanted() && !task.tie().is_empty());
        let may_end = |task: &pb::Task| task.is_up() && !task.is_unknown && !stays(task);
        while wait::tasks(self.client, "", &self.node).await?.iter().any(may_end) {
            wait::pause().await;
        }
        Ok(())
    }

    /// Waits until the node has no tasks, and the replicas that served there serve elsewhere. A silent host cannot report
    /// the end of its tasks, so these do not count. Returns the tasks of the same services that wait for a node.
    pub async fn wait(self, mut progress: impl FnMut(Event<'_>)) -> Result<Result<Vec<pb::Task>, Outage>, Status> {
        let (mut moved, mut count, mut said) = (BTreeSet::new(), None, BTreeSet::new());
        let mut services = BTreeSet::new();
        let mut note = |tasks: &[pb::Task]| {
            services.extend(tasks.iter().map(|task| ServiceId(task.service)));
            for task in tasks.iter().filter(|task| task.serves()) {
                let Some(replica) = task.replica().map(|n| (ServiceId(task.service), n)) else { continue };
                match task.tie.as_deref() {
                    Some("") => moved.insert(replica),
                    Some(_) | None => moved.remove(&replica),
                };
            }
        };
        note(&self.tasks);
        loop {
            let mut left = wait::tasks(self.client, "", &self.node).await?;
            left.retain(|task| task.is_up() && !task.is_unknown);
            note(&left);
            if count.replace(left.len()) != Some(left.len()) {
                progress(Event::Left(left.len()));
            }
            if left.is_empty() {
                break;
            }
            let mut blocked: BTreeMap<(u64, &str), Vec<&str>> = BTreeMap::new();
            for task in left.iter().filter(|task| !task.reason.is_empty()) {
                blocked.entry((task.service, &task.reason)).or_default().push(&task.name);
            }
            for ((service, why), tasks) in blocked {
                if said.insert((service, why.to_owned())) {
                    progress(Event::Blocked { tasks: &tasks, why });
                }
            }
            wait::pause().await;
        }
        if let Err(outage) = Recovery::of(moved).wait(self.client, |why| progress(Event::Recovering(why))).await? {
            return Ok(Err(outage));
        }
        let mut pending = Vec::new();
        for service in services {
            // The service may have been removed meanwhile.
            pending.extend(wait::tasks(self.client, &service.to_string(), "").await.unwrap_or_default());
        }
        pending.retain(|task| task.state() == Some(TaskState::Pending));
        Ok(Ok(pending))
    }
}
