//! Tests of the API with a real log: one manager, used like a user does.

mod confinement;
mod logs;
mod pools;
mod quotes;
mod stage;

use futures::StreamExt;
use shoal_common::{NetworkId, NodeId, task::TaskState};
use shoal_proto::pb::{self, control_server::Control as _};
use shoal_rt::{JoinToken, token::CaDigest};
use shoal_state::Command;
use tonic::{Code, Request, Status};

use self::stage::{Stage, refused};
use super::{
    find,
    write::{new_request, write_on},
};

#[tokio::test]
async fn a_host_that_is_not_a_manager_says_so() {
    let (_fills, handle) = crate::handle();
    handle.set_known();
    let control = super::Control { handle };
    for (is_member, why) in [(false, "this host is in no cluster"), (true, "this host is not a manager")] {
        control.handle.set_member(is_member);
        let refused = control.list_tasks(Request::new(pb::ListTasksRequest::default())).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition);
        assert!(refused.message().starts_with(why), "{refused}");
    }
}

#[tokio::test]
async fn a_call_waits_while_the_daemon_still_reads_its_log() {
    for fault in [None, Some("E-LOG-DAMAGED: it cannot be read")] {
        let (_fills, handle) = crate::handle();
        handle.set_member(true);
        let control = super::Control { handle: handle.clone() };
        let mut answer = control.list_tasks(Request::new(pb::ListTasksRequest::default()));
        assert!(futures::poll!(&mut answer).is_pending(), "it is not known yet what this host is");
        match fault {
            None => handle.set_known(),
            Some(why) => handle.set_fault(Some(crate::Fault { why: why.to_owned(), lasting: true })),
        }
        let refused = answer.await.unwrap_err();
        assert!(refused.message().contains(fault.unwrap_or("this host is not a manager")), "{refused}");
    }
}

#[tokio::test]
async fn files_without_rules_for_their_merge_are_refused() {
    let stage = Stage::set().await;
    let copies = vec![pb::SentFiles::default()];
    let request = pb::DeployStackRequest { name: "shop".to_owned(), copies, ..Default::default() };
    refused(stage.control.deploy_stack(Request::new(request)).await, Code::InvalidArgument, "no rules for the merge");
}

#[tokio::test]
async fn a_network_is_created_once_for_a_request_and_removed_when_unused() {
    let stage = Stage::set().await;
    let id = stage.network("blue", "0123456789abcdef0123456789abcdef").await.unwrap();
    assert_eq!(stage.network("blue", "0123456789abcdef0123456789abcdef").await.unwrap(), id, "the first answer again");
    refused(stage.network("blue", "").await, Code::AlreadyExists, "blue is taken");
    refused(stage.network("blue", "12").await, Code::InvalidArgument, "request_id");
    refused(stage.network("No", "").await, Code::InvalidArgument, "name");

    // The same id with another request counts as another request.
    let web = stage.create("web", "0123456789abcdef0123456789abcdef").await.unwrap();
    let remove = |name: &str| {
        stage
            .control
            .remove_network(Request::new(pb::RemoveNetworkRequest { network: name.to_owned(), node: String::new() }))
    };
    refused(remove("blue").await, Code::FailedPrecondition, "web");
    refused(remove("red").await, Code::NotFound, "there is no network red");
    let task = stage.start(web.id, 1, NodeId(1)).await;
    let request = pb::RemoveServiceRequest { service: format!("svc-{}", web.id), ..Default::default() };
    stage.control.remove_service(Request::new(request)).await.unwrap();
    // The removal waits for the task that is ending.
    let removing = remove("blue");
    tokio::pin!(removing);
    let soon = tokio::time::timeout(std::time::Duration::from_millis(100), &mut removing).await;
    assert!(soon.is_err(), "{soon:?}");
    stage.report(NodeId(1), task, TaskState::Shutdown).await;
    assert_eq!(removing.await.unwrap().into_inner().id, id);
    let listed = stage.control.list_networks(Request::new(pb::ListNetworksRequest::default())).await.unwrap();
    assert_eq!(listed.into_inner().networks, []);
}

#[tokio::test]
async fn a_write_through_a_manager_that_is_behind_uses_the_newest_state() {
    let stage = Stage::set().await;
    let before = stage.network("blue", "").await.unwrap();
    let behind = stage.manager.consensus.read().await.unwrap();
    stage.propose(Command::RemoveNetwork { network: NetworkId(before) }).await;
    let blue = stage.network("blue", "").await.unwrap();
    let root = super::Caller::host(stage.manager.node, shoal_common::node::Role::Manager);
    let remove = |state: &super::caller::CallerState| {
        let network = find::network(state, "blue", NodeId(1))?.id;
        Ok((Command::RemoveNetwork { network }, network))
    };
    let (_, removed) =
        write_on(&stage.manager, root, new_request(), Some(root.knowing(behind.clone())), 1, remove).await.unwrap();
    assert_eq!(removed.0, blue);
    let gone = write_on(&stage.manager, root, new_request(), Some(root.knowing(behind)), 1, remove).await.unwrap_err();
    assert_eq!(gone.to_string(), "there is no network blue");
}

#[tokio::test]
async fn a_services_networks_are_resolved_and_an_unknown_one_is_named() {
    let stage = Stage::set().await;
    refused(stage.create("web", "").await, Code::NotFound, "there is no network blue");
    let network = stage.network("blue", "").await.unwrap();
    stage.create("web", "").await.unwrap();
    let listed = |name: &str| {
        stage.control.list_services(Request::new(pb::ListServicesRequest {
            services: vec![name.to_owned()],
            ..Default::default()
        }))
    };
    let web = listed("web").await.unwrap().into_inner().services.remove(0);
    assert_eq!((web.vips[0].network, web.vips[0].network_name.as_str()), (network, "blue"));
    assert_eq!(web.spec.unwrap().networks[0].network, format!("net-{network}"));
    refused(listed("api").await, Code::NotFound, "there is no service api");
}

#[tokio::test]
async fn an_update_applies_to_the_version_that_it_names_or_to_the_current_one() {
    let stage = Stage::set().await;
    stage.network("blue", "").await.unwrap();
    let created = stage.create("web", "").await.unwrap();
    let update = async |version, replicas, request_id: &str| {
        let mut spec = stage::spec("web");
        spec.mode = Some(pb::service_spec::Mode::Replicas(replicas));
        let request = pb::UpdateServiceRequest {
            service: "web".into(),
            version,
            spec: Some(spec),
            request_id: request_id.to_owned(),
            ..Default::default()
        };
        stage.control.update_service(Request::new(request)).await.map(|r| r.into_inner().version)
    };
    let second = update(created.version, 2, "").await.unwrap();
    assert!(second > created.version);
    refused(update(created.version, 3, "").await, Code::Aborted, "changed in the meantime");
    let third = update(0, 4, "000000000000000000000000000000aa").await.unwrap();
    assert!(third > second);
    assert_eq!(update(0, 4, "000000000000000000000000000000aa").await.unwrap(), third, "the first answer again");
}

#[tokio::test]
async fn updates_that_name_no_version_all_succeed_at_the_same_time() {
    let stage = Stage::set().await;
    stage.network("blue", "").await.unwrap();
    stage.create("web", "").await.unwrap();
    let request =
        || pb::UpdateServiceRequest { service: "web".into(), spec: Some(stage::spec("web")), ..Default::default() };
    let both = futures::future::join(
        stage.control.update_service(Request::new(request())),
        stage.control.update_service(Request::new(request())),
    );
    let (one, other) = both.await;
    assert_ne!(one.unwrap().into_inner().version, other.unwrap().into_inner().version);
}

#[tokio::test]
async fn a_watch_reports_only_changes_of_its_service_until_that_is_removed() {
    let stage = Stage::set().await;
    stage.network("blue", "").await.unwrap();
    let web = stage.create("web", "").await.unwrap();
    let request = pb::WatchServiceRequest { service: "web".into() };
    let mut watch = stage.control.watch_service(Request::new(request)).await.unwrap().into_inner();

    let first = watch.next().await.unwrap().unwrap();
    assert_eq!((first.service.unwrap().id, first.tasks.len()), (web.id, 0));
    stage.network("red", "").await.unwrap();
    let task = stage.start(web.id, 1, NodeId(1)).await;
    let next = watch.next().await.unwrap().unwrap();
    assert_eq!(next.tasks.iter().map(|t| t.id).collect::<Vec<_>>(), [task.0], "red is not of interest");

    stage.report(NodeId(1), task, TaskState::Failed).await;
    // Changes between two states that the watch saw arrive as one.
    let mut last = next;
    while last.tasks[0].status.as_ref().unwrap().state() != pb::TaskState::Failed {
        last = watch.next().await.unwrap().unwrap();
    }
    let request = pb::RemoveServiceRequest { service: "web".into(), ..Default::default() };
    stage.control.remove_service(Request::new(request)).await.unwrap();
    let gone = watch.next().await.unwrap().unwrap();
    assert_eq!(gone.service, None);
    assert!(watch.next().await.is_none());

    let request = pb::WatchServiceRequest { service: "web".into() };
    let unknown = stage.control.watch_service(Request::new(request)).await.map(|_| ());
    refused(unknown, Code::NotFound, "there is no service web");
}

#[tokio::test]
async fn a_join_token_has_one_role_and_is_invalid_after_a_rotation() {
    let stage = Stage::set().await;
    let token = async |role: pb::Role, rotate| {
        let request = pb::GetJoinTokenRequest { role: role.into(), rotate, ttl_ms: Some(0) };
        stage.control.get_join_token(Request::new(request)).await.map(|r| r.into_inner())
    };
    let worker = token(pb::Role::Worker, false).await.unwrap();
    let manager = token(pb::Role::Manager, false).await.unwrap();
    let read: JoinToken = worker.token.parse().unwrap();
    assert_eq!(read.ca, CaDigest::of(&stage.manager.credentials.current().ca));
    assert_eq!(worker.manager_addr, stage.addr.to_string());
    assert_ne!(worker.token, manager.token);

    let rotated = token(pb::Role::Worker, true).await.unwrap();
    assert_ne!(rotated.token, worker.token);
    assert_eq!(token(pb::Role::Worker, false).await.unwrap(), rotated);
    assert_eq!(token(pb::Role::Manager, false).await.unwrap(), manager, "the other role's stays");
    refused(token(pb::Role::Unspecified, false).await, Code::InvalidArgument, "role");

    let cluster = stage.control.get_cluster(Request::new(pb::GetClusterRequest {})).await.unwrap().into_inner();
    assert_eq!((cluster.this_node, cluster.leader, cluster.voters), (1, 1, vec![1]));
    assert_eq!(cluster.ca_sha256, data_encoding::HEXLOWER.encode(&read.ca.0));
}

#[tokio::test]
async fn nodes_are_found_by_id_or_by_a_unique_hostname() {
    let stage = Stage::set().await;
    let (second, third) = (stage.worker("w", stage.addr).await, stage.worker("w", stage.addr).await);
    let listed = async |names: &[&str]| {
        let nodes = names.iter().map(|s| (*s).to_owned()).collect();
        let reply =
            stage.control.list_nodes(Request::new(pb::ListNodesRequest { nodes, ..Default::default() })).await?;
        Ok::<_, Status>(reply.into_inner().nodes.iter().map(|n| (n.id, n.raft.clone())).collect::<Vec<_>>())
    };
    let leader = (1, "leader".to_owned());
    let worker = |id: NodeId| (id.0, String::new());
    assert_eq!(listed(&[]).await.unwrap(), [leader.clone(), worker(second), worker(third)]);
    assert_eq!(listed(&["node-3", "m1"]).await.unwrap(), [worker(third), leader]);
    refused(listed(&["w"]).await, Code::InvalidArgument, "node-2, node-3");
    refused(listed(&["x"]).await, Code::NotFound, "there is no node x");

    let update = |node: &str, role: pb::Role| {
        stage.control.update_node(Request::new(pb::UpdateNodeRequest {
            node: node.to_owned(),
            role: role.into(),
            ..Default::default()
        }))
    };
    refused(update("node-1", pb::Role::Worker).await, Code::FailedPrecondition, "node m1 is the last manager");
    // The promotion takes effect at once, but the call waits for a log that this node never fetches.
    let promoted = async {
        while !stage.manager.consensus.state().borrow().is_manager(second) {
            tokio::task::yield_now().await
        }
    };
    tokio::select! {
        ended = update("node-2", pb::Role::Manager) => panic!("{ended:?}"),
        () = promoted => {}
    }
    let remove = |node: &str| {
        stage.control.remove_node(Request::new(pb::RemoveNodeRequest { node: node.to_owned(), ..Default::default() }))
    };
    refused(remove("node-1").await, Code::FailedPrecondition, "shoal node demote m1");
    // Two nodes are called w, so only the id makes a remedy that works.
    refused(remove("node-2").await, Code::FailedPrecondition, "shoal node demote node-2");
    refused(remove("node-3").await, Code::FailedPrecondition, "ready");
}

#[tokio::test]
async fn tasks_are_listed_of_a_service_or_of_a_node_but_not_of_both() {
    let stage = Stage::set().await;
    stage.network("blue", "").await.unwrap();
    let web = stage.create("web", "").await.unwrap();
    let task = stage.start(web.id, 1, NodeId(1)).await;
    let listed = async |service: &str, node: &str| {
        let request = pb::ListTasksRequest { service: service.to_owned(), node: node.to_owned() };
        let reply = stage.control.list_tasks(Request::new(request)).await?;
        Ok::<_, Status>(reply.into_inner().tasks.iter().map(|t| t.id).collect::<Vec<_>>())
    };
    for (service, node) in [("", ""), ("web", ""), ("", "m1")] {
        assert_eq!(listed(service, node).await.unwrap(), [task.0], "{service:?} {node:?}");
    }
    refused(listed("web", "m1").await, Code::InvalidArgument, "node");
    refused(listed("api", "").await, Code::NotFound, "service api");
}

#[tokio::test]
async fn a_drain_stops_the_tasks_that_it_has_named_and_a_forced_one_all() {
    let stage = Stage::set().await;
    stage.network("blue", "").await.unwrap();
    let web = stage.create("web", "").await.unwrap();
    let placement = pb::Placement { constraints: vec!["node.hostname==m1".into()], ..Default::default() };
    let spec = Some(pb::ServiceSpec { placement: Some(placement), ..stage::spec("db") });
    let db = stage.control.create_service(Request::new(pb::CreateServiceRequest { spec, ..Default::default() })).await;
    for service in [web.id, db.unwrap().into_inner().id] {
        stage.start(service, 1, NodeId(1)).await;
    }
    let request = pb::ListTasksRequest { node: "m1".into(), ..Default::default() };
    let tasks = stage.control.list_tasks(Request::new(request)).await.unwrap().into_inner().tasks;
    let ties: Vec<_> = tasks.iter().map(|task| (task.name.as_str(), task.tie.as_deref())).collect();
    assert_eq!(ties, [("db.1", Some("no other host meets its constraints")), ("web.1", Some(""))]);

    let update = async |availability: pb::Availability, force| {
        let availability = availability.into();
        let request = pb::UpdateNodeRequest { node: "m1".into(), availability, force, ..Default::default() };
        let stopped = stage.control.update_node(Request::new(request)).await?.into_inner().stopped;
        Ok::<_, Status>(stopped.into_iter().map(|task| task.name).collect::<Vec<_>>())
    };
    refused(update(pb::Availability::Pause, true).await, Code::InvalidArgument, "only a drain");
    assert_eq!(update(pb::Availability::Drain, false).await.unwrap(), ["db.1"]);
    // The database runs on while the task that may need it has not moved.
    assert_eq!(update(pb::Availability::Drain, true).await.unwrap(), ["web.1", "db.1"]);
    assert!(stage.manager.consensus.read().await.unwrap().tasks.values().all(|task| !task.is_live()));
}
