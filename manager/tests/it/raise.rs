//! A manager of this version in a cluster of a release before the last one.

use shoal_common::{
    Level, LogIndex, NodeId,
    node::{NodeDescription, Role},
    user::KeyKind,
};
use shoal_proto::pb::{self, control_client::ControlClient, users_client::UsersClient};
use shoal_rt::{UserKey, clock};
use shoal_state::{Command, Proposal, UserChange};
use std::time::Duration;
use tonic::Code;

use crate::stage::{Stage, asking, description};

const OLD: Level = Level(7);

fn host(name: &str, level: Level) -> NodeDescription {
    NodeDescription { level, ..description(name, "192.0.2.9:2377".parse().unwrap()) }
}

#[tokio::test]
async fn nobody_is_served_until_the_last_manager_is_upgraded() {
    let mut key = None;
    let stage = Stage::after(OLD, |state, token| {
        let own = UserKey::generate(KeyKind::Token, token.ca);
        let (name, life) = (|| "ana".parse().unwrap(), Duration::from_secs(3600));
        let register = |role, name: &str| Command::RegisterNode {
            role,
            description: host(name, OLD),
            public_key_sha256: name.to_owned(),
        };
        for command in [
            register(Role::Manager, "m2"),
            register(Role::Worker, "w1"),
            Command::ChangeUser {
                change: UserChange::Create { name: name(), grants: ["admin".parse().unwrap()].into() },
            },
            Command::ChangeUser { change: UserChange::AddToken { name: name(), key: own.digest(), life } },
        ] {
            let proposal = Proposal { by: None, at: clock::now(), request: None, command };
            state.apply(LogIndex(state.applied.0 + 10), &proposal).unwrap();
        }
        key = Some(own);
    })
    .await;
    let state = stage.until("m1 is on record", |it| it.nodes[&NodeId(1)].description.level == Level::KNOWN).await;
    let m2 = state.find_node("m2").unwrap().id;
    let channel = stage.as_user(&key.unwrap()).await;
    UsersClient::new(channel.clone()).get_caller(pb::GetCallerRequest::default()).await.unwrap();
    let mut user = ControlClient::new(channel);
    let mut dispatcher = stage.dispatcher(&stage.manager.credentials).await;

    let refused = user.list_services(pb::ListServicesRequest::default()).await.unwrap_err();
    assert!(refused.code() == Code::FailedPrecondition && refused.message().contains("upgrade m2 too"), "{refused}");
    let refused = dispatcher.assignments(asking("m1", 0)).await.unwrap_err();
    assert!(refused.code() == Code::Unavailable && refused.message().contains("upgrade m2 too"), "{refused}");
    let refused = stage.join(&stage.worker_token, "w2").await.unwrap_err();
    assert!(refused.code() == Code::FailedPrecondition && !refused.message().contains("m2"), "{refused}");
    dispatcher.get_epoch(pb::GetEpochRequest::default()).await.unwrap();
    dispatcher.renew_leases(pb::RenewLeasesRequest::default()).await.unwrap();
    assert_eq!(user.get_cluster(pb::GetClusterRequest {}).await.unwrap().into_inner().level, Some(OLD.0));
    assert_eq!(stage.manager.consensus.read().await.unwrap().nodes, state.nodes, "the leader has decided nothing");

    stage.propose(Command::DescribeNode { node: m2, description: host("m2", Level::KNOWN) }).await.unwrap();
    user.list_services(pb::ListServicesRequest::default()).await.unwrap();
    assert_eq!(stage.manager.consensus.read().await.unwrap().level, Level::OLDEST, "w1 holds back only the next level");
}
