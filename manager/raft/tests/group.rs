//! Members of one group in one process, connected over loopback.

#![allow(clippy::unwrap_used)]

mod members;

use members::{Group, describe, eventually, network, proposal, register};
use shoal_common::{NodeId, node::Role};
use shoal_raft::ProposeError;
use shoal_state::{Command, Rejection, Reply};
use std::time::Duration;
use tonic::Code;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_member_remembers_what_it_acknowledged() {
    let mut group = Group::new();
    group.bootstrap(1).await;
    let (index, outcome) = group.member(1).propose(network("blue")).await.unwrap();
    assert!(matches!(outcome, Ok(Reply::Network(_))), "{outcome:?}");
    assert_eq!(group.member(1).read().await.unwrap().applied, index);
    let taken = group.member(1).propose(network("blue")).await.unwrap().1;
    assert!(matches!(taken, Err(Rejection::NameTaken { .. })), "{taken:?}");

    group.restart(1).await;
    assert!(group.member(1).is_initialised());
    let state = group.member(1).read().await.unwrap();
    assert!(state.find_network("blue", None).is_some());
}

/// Proposals that arrive together share rounds of replication.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_of_many_concurrent_proposals_gets_its_own_answer() {
    let mut group = Group::new();
    group.bootstrap(1).await;
    group.grow(&[1, 2, 3]).await;
    // Each name is proposed twice, so a batch mixes successes with rejections.
    let names: Vec<String> = (0..60).map(|n| format!("net{}", n / 2)).collect();
    let members = [1, 2, 3].map(|id| group.member(id));
    let proposals = names.iter().zip(members.iter().cycle()).map(|(name, member)| member.propose(network(name)));
    let answers = futures::future::try_join_all(proposals).await.unwrap();

    let state = members[0].read().await.unwrap();
    let mut created = 0;
    for (name, (_, outcome)) in names.iter().zip(&answers) {
        match outcome {
            Ok(Reply::Network(id)) => {
                assert_eq!(state.find_network(name, None).map(|network| network.id), Some(*id));
                created += 1;
            }
            other => assert!(matches!(other, Err(Rejection::NameTaken { .. })), "{other:?}"),
        }
    }
    assert_eq!(created, names.len() / 2);
}

/// The log begins with a membership of only the first member. When it returns, it must not take itself for the only
/// voter.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_member_may_leave_and_return_with_an_empty_log() {
    let mut group = Group::new();
    group.bootstrap(1).await;
    for n in 0..200 {
        group.member(1).propose(network(&format!("n{n}"))).await.unwrap().1.unwrap();
    }
    group.grow(&[1, 2, 3]).await;
    for _ in 0..4 {
        group.grow(&[2, 3]).await;
        let seen = group.member(2).read().await.unwrap().applied;
        group.restart_empty(1, seen).await;
        group.grow(&[1, 2, 3]).await;
        assert_eq!(group.member(1).read().await.unwrap().networks.len(), 200);
    }
}

/// A read needs answers to heartbeats. With the default, all of them would come too late.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_far_apart_work_with_a_longer_heartbeat() {
    let mut group = Group::far_apart(Duration::from_millis(120), "500ms".parse().unwrap());
    group.bootstrap(1).await;
    group.grow(&[1, 2]).await;
    group.member(2).propose(network("blue")).await.unwrap().1.unwrap();
    for id in [1, 2, 1] {
        assert!(group.member(id).read().await.unwrap().find_network("blue", None).is_some());
    }
}

/// One of these entries alone takes longer than a vote may. `tests/scripts/catch-up.sh` has the long form.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_catches_up_over_a_slow_link_while_the_others_keep_their_leader() {
    let mut group = Group::with_slow_link(3);
    group.bootstrap(1).await;
    group.grow(&[1, 2, 3]).await;
    group.stop(3).await;
    for bytes in [1_000_000, 300_000, 300_000, 300_000] {
        group.member(1).propose(describe(1, &"h".repeat(bytes))).await.unwrap().1.unwrap();
    }
    let last = group.member(1).propose(network("blue")).await.unwrap().0;
    let before = group.member(group.leader().await).leadership().borrow().clone();
    group.restart(3).await;
    eventually("it has the last entry", async || group.member(3).state().borrow().applied >= last).await;
    assert_eq!(*group.member(group.leader().await).leadership().borrow(), before);
}

/// Otherwise the server of a host that leaves would wait for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_stream_of_entries_ends_with_its_member() {
    let mut group = Group::new();
    group.bootstrap(1).await;
    let mut answers = group.idle_stream(1, 2).await;
    group.stop(1).await;
    let ended = tokio::time::timeout(Duration::from_secs(5), answers.message()).await;
    assert!(matches!(ended, Ok(Ok(None))), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_a_group_says_so() {
    let mut group = Group::new();
    group.open(7).await;
    assert!(!group.member(7).is_initialised());
    assert_eq!(group.member(7).read().await.unwrap_err(), ProposeError::NotInitialised);
    assert_eq!(group.member(7).propose(network("blue")).await.unwrap_err(), ProposeError::NotInitialised);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_members_take_proposals_anywhere_and_survive_two_losses() {
    let mut group = Group::new();
    group.bootstrap(1).await;
    group.grow(&[1, 2, 3, 4, 5]).await;

    for (id, name) in [(1, "a"), (3, "c"), (5, "e")] {
        let (index, outcome) = group.member(id).propose(network(name)).await.unwrap();
        assert!(outcome.is_ok());
        // A write can be read at once on any other member.
        let state = group.member(id % 5 + 1).read().await.unwrap();
        assert!(state.applied >= index && state.find_network(name, None).is_some());
    }

    let first = group.leader().await;
    group.stop(first).await;
    let second = group.leader().await;
    assert_ne!(first, second);
    group.stop(second).await;
    let third = group.leader().await;
    let follower = group.running().into_iter().find(|id| *id != third).unwrap();
    assert!(group.member(follower).propose(network("late")).await.unwrap().1.is_ok());

    // Members that were down learn what they missed.
    group.restart(first).await;
    let back = group.member(first);
    eventually("the first leader knows the late network", async || {
        back.state().borrow().find_network("late", None).is_some()
    })
    .await;
}

/// An entry of 40 MiB deposed the leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_entry_that_is_too_large_is_refused_by_any_member_and_deposes_no_leader() {
    let mut group = Group::new();
    group.bootstrap(1).await;
    group.grow(&[1, 2]).await;
    let before = group.member(1).leadership().borrow().clone();
    for id in [1, 2] {
        let large = describe(1, &"h".repeat(1 << 20));
        let error = group.member(id).propose(large).await.unwrap_err();
        assert!(matches!(error, ProposeError::TooLarge { bytes } if bytes > 1 << 20), "{error}");
        assert!(error.to_string().contains("1048576"), "{error}");
        // An entry just below the limit is accepted.
        assert!(group.member(id).propose(describe(1, &"h".repeat(1_000_000))).await.is_ok());
    }
    assert_eq!(*group.member(1).leadership().borrow(), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_s_decision_is_not_forwarded_by_a_member_that_does_not_lead() {
    let mut group = Group::new();
    group.bootstrap(1).await;
    group.grow(&[1, 2, 3]).await;
    let follower = group.member(group.leader().await % 3 + 1);
    let error = follower.propose_leading(network("decided")).await.unwrap_err();
    assert!(matches!(error, ProposeError::NoLeader { .. }), "{error}");
    follower.propose(network("forwarded")).await.unwrap().1.unwrap();
    let state = follower.read().await.unwrap();
    assert!(state.find_network("forwarded", None).is_some() && state.find_network("decided", None).is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_the_answer_is_an_error_within_the_deadline() {
    let mut group = Group::new();
    group.bootstrap(1).await;
    group.grow(&[1, 2, 3]).await;
    let leader = group.leader().await;
    for id in [1, 2, 3] {
        if id != leader {
            group.stop(id).await;
        }
    }
    let alone = group.member(leader);
    let error = alone.propose(network("blue")).await.unwrap_err();
    assert!(matches!(error, ProposeError::Unconfirmed { .. } | ProposeError::NoLeader { .. }), "{error}");
    assert!(error.to_string().contains("majority"), "{error}");
    let unread = alone.read().await.unwrap_err().to_string();
    assert!(unread.contains("majority") && !unread.contains("a change") && !unread.contains('{'), "{unread}");
    eventually("a leader that nobody answers steps back", async || !alone.leadership().borrow().is_self).await;

    // A proposal that was refused is not applied later, when there is a majority again.
    assert!(alone.propose(network("red")).await.is_err());
    for id in [1, 2, 3] {
        if id != leader {
            group.restart(id).await;
        }
    }
    let state = group.member(group.leader().await).read().await.unwrap();
    assert!(state.find_network("red", None).is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_away_for_long_catches_up_by_a_snapshot() {
    let mut group = Group::new();
    group.bootstrap(1).await;
    group.grow(&[1, 2, 3]).await;
    let leader = group.leader().await;
    let away = [1, 2, 3].into_iter().find(|id| *id != leader).unwrap();
    group.stop(away).await;
    // More entries than the log keeps.
    for nth in 0..3 * members::SNAPSHOT_EVERY {
        group.member(leader).propose(describe(1, &format!("host-{nth}"))).await.unwrap().1.unwrap();
    }
    group.member(leader).propose(network("blue")).await.unwrap().1.unwrap();
    group.restart(away).await;
    let back = group.member(away);
    eventually("the network is known to the one that was away", async || {
        back.state().borrow().find_network("blue", None).is_some()
    })
    .await;
    // Its whole state is the same, so it can also lead.
    let theirs = group.member(leader).read().await.unwrap();
    eventually("the states are equal", async || *back.state().borrow().as_ref() == *theirs).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_members_that_was_cut_short_is_finished() {
    let mut group = Group::new();
    group.bootstrap(1).await;
    group.open(2).await;
    group.open(3).await;
    let (leader, wanted) = (group.member(1), group.addresses(&[1, 2, 3]));
    // Interrupts the change in the joint configuration, whose first half is member 1 alone.
    let mut leadership = leader.leadership();
    let joint = leadership.wait_for(|now| now.voters.len() == 3);
    tokio::select! {
        biased;
        _ = joint => {}
        () = async { loop { leader.align_membership(&wanted).await.unwrap(); } } => {}
    }
    group.grow(&[1, 2, 3]).await;
    group.stop(1).await;
    assert_ne!(group.leader().await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_voter_is_removed_if_another_one_has_just_died() {
    let mut group = Group::new();
    group.bootstrap(1).await;
    group.grow(&[1, 2, 3]).await;
    let leader = group.leader().await;
    let dead = leader % 3 + 1;
    let wanted = group.addresses(&[leader, dead]);
    group.stop(dead).await;
    assert_eq!(group.member(leader).align_membership(&wanted).await, Ok(false));
    group.member(leader).propose(network("blue")).await.unwrap().1.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_of_a_removed_or_demoted_node_is_refused() {
    let mut group = Group::new();
    group.bootstrap(1).await;
    let member = group.member(1);
    let join = async |name, role| match member.propose(register(name, role)).await.unwrap().1 {
        Ok(Reply::Node(node)) => node,
        other => panic!("{other:?}"),
    };
    let (manager, demoted, gone) =
        (join("a", Role::Manager).await, join("b", Role::Worker).await, join("c", Role::Worker).await);
    let remove = proposal(Command::RemoveNode { node: gone, force: true });
    member.propose(remove).await.unwrap().1.unwrap();
    assert_eq!(group.ask(1, manager.0).await, Ok(()));
    assert_eq!(group.ask(1, demoted.0).await, Err(Code::PermissionDenied));
    assert_eq!(group.ask(1, gone.0).await, Err(Code::PermissionDenied));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_are_not_wanted_leave_even_if_they_lead() {
    let mut group = Group::new();
    group.bootstrap(1).await;
    group.grow(&[1, 2, 3]).await;
    group.grow(&[2, 3]).await;
    let mut next = 1;
    eventually("one that stays leads", async || {
        next = group.leader().await;
        next != 1
    })
    .await;
    assert!(group.member(next).propose(network("blue")).await.unwrap().1.is_ok());
    assert!(!group.member(next).leadership().borrow().voters.contains(&NodeId(1)));
    tokio::time::timeout(Duration::from_secs(5), group.member(1).shutdown()).await.unwrap();
}

/// Two of three members are lost for good. The last one continues alone, also with what it alone has logged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_member_continues_alone_and_other_members_can_join_it() {
    let mut group = Group::new();
    group.bootstrap(1).await;
    group.grow(&[1, 2, 3]).await;
    group.member(1).propose(network("blue")).await.unwrap().1.unwrap();
    let before = group.member(3).read().await.unwrap();
    for lost in [1, 2] {
        group.stop(lost).await;
    }
    let alone = group.continue_alone(3).await;
    assert!(alone.applied > before.applied && alone.find_network("blue", None).is_some());
    let (index, outcome) = group.member(3).propose(network("green")).await.unwrap();
    assert!(outcome.is_ok() && index.epoch() == alone.applied.epoch(), "{index} {outcome:?}");
    // Its log continues after a restart, and goes to new members.
    group.restart(3).await;
    eventually("it is the only voter", async || group.member(3).leadership().borrow().voters == [NodeId(3)].into())
        .await;
    // The others return, and are a majority of the old group.
    group.restart(1).await;
    group.restart(2).await;
    eventually("the old group has a leader", async || {
        [1, 2].iter().any(|id| group.member(*id).leadership().borrow().is_self)
    })
    .await;
    assert!(group.member(3).propose(network("red")).await.unwrap().1.is_ok());
    for old in [1, 2] {
        assert_eq!(group.ask(3, old).await, Err(Code::PermissionDenied));
        group.stop(old).await;
    }
    let fresh = group.member(3).propose(register("m8", Role::Manager)).await.unwrap().1;
    let Ok(Reply::Node(fresh)) = fresh else { panic!("{fresh:?}") };
    group.grow(&[3, fresh.0]).await;
    let state = group.member(fresh.0).read().await.unwrap();
    assert!(state.find_network("blue", None).is_some() && state.find_network("green", None).is_some());
}
