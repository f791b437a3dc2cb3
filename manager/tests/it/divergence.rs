//! A manager whose state differs from the others' ends before it gives out addresses or ids a second time.

use crate::stage::Stage;
#[allow(dead_code, reason = "each of the test programs uses a part of it")]
use futures::StreamExt;
use shoal_common::{LogIndex, NodeId, node::Role};
use shoal_manager::checkpoint;
use shoal_rt::JoinToken;
use shoal_state::{Checkpoint, Command, State, Verdict, digest};
use std::time::Duration;

/// Logs a digest in the name of another manager.
async fn says(stage: &Stage, node: NodeId, index: LogIndex, digest: String) {
    stage.propose(Command::Checkpoint { node, checkpoint: Checkpoint { index, digest } }).await.unwrap();
}

#[tokio::test]
async fn a_manager_that_differs_from_the_majority_ends_and_says_how_to_recover() {
    let stage = Stage::set().await;
    let others: Vec<NodeId> = {
        let m2 = stage.join(&stage.manager_token, "m2").await.unwrap().current().node;
        let m3 = stage.join(&stage.manager_token, "m3").await.unwrap().current().node;
        vec![m2, m3]
    };
    let checking = tokio::spawn(checkpoint::run(stage.manager.clone()));
    // The content of the entries does not matter. There have to be enough for a checkpoint.
    let rotate = |_| stage.propose(Command::RotateJoinToken { role: Role::Worker, secret: JoinToken::new_secret() });
    futures::stream::iter(0..1000).map(rotate).buffer_unordered(64).for_each(|_| async {}).await;
    let state = stage.until("a boundary", |state| state.boundary().is_some()).await;
    let (index, then) = state.boundary().unwrap();
    let own = digest(&then);

    // One of the others agrees. With this manager's own digest, that is a majority of three.
    says(&stage, others[0], index, own.clone()).await;
    says(&stage, others[1], index, "another".to_owned()).await;
    let own = Checkpoint { index, digest: own };
    stage.until("most agree", |state| state.verdict(&own) == Verdict::Agrees).await;

    // At the next checkpoint both others have another digest, so this manager ends.
    futures::stream::iter(0..1000).map(rotate).buffer_unordered(64).for_each(|_| async {}).await;
    let next = |state: &State| state.boundary().is_some_and(|(at, _)| at > index);
    let (index, _) = stage.until("the next boundary", next).await.boundary().unwrap();
    for node in others {
        says(&stage, node, index, "another".to_owned()).await;
    }
    let why = tokio::time::timeout(Duration::from_secs(20), checking).await.unwrap().unwrap();
    let expected =
        format!("E-STATE-DIVERGED: the state of m1 differs from that of most managers after log entry {index}");
    assert!(why.starts_with(&expected) && why.contains("shoal node demote m1"), "{why}");
}
