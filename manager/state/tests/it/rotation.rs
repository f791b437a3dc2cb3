//! The steps of a rotation of the CA.

use shoal_common::{
    LogIndex, NodeId,
    node::Liveness,
    trust::{Certificate, Trust},
};
use shoal_state::{CaSecrets, CaStep, Command, Outcome, Rejection, assignment};

use crate::world::World;

impl World {
    fn trust(&self) -> Trust {
        assignment(&self.state, NodeId(2)).unwrap().node.unwrap().trust
    }

    fn step(&mut self, step: CaStep) -> Outcome {
        self.apply(Command::RotateCa { step })
    }

    fn begin(&mut self) -> Outcome {
        let [certificate_pem, key_pem, worker_join_secret, manager_join_secret] = ["next"; 4].map(str::to_owned);
        let secrets = Box::new(CaSecrets { certificate_pem, key_pem, worker_join_secret, manager_join_secret });
        let [present, next, succession] = [1, 2, 3].map(|n| Certificate(vec![n]));
        self.step(CaStep::Begin { after: self.trust().step, present, next, succession, secrets })
    }

    /// These nodes confirm, and the leader tries the next step. Returns the roots.
    fn advance(&mut self, nodes: &[u64]) -> Vec<u8> {
        let step = self.trust().step;
        nodes.iter().for_each(|node| drop(self.step(CaStep::Confirm { node: NodeId(*node), step })));
        self.step(CaStep::Advance { after: step }).unwrap();
        self.trust().roots.iter().map(|root| root.0[0]).collect()
    }
}

#[test]
fn each_step_waits_for_all_hosts_and_the_last_one_replaces_the_join_secrets() {
    let mut w = World::three_nodes();
    let secrets = |w: &World| {
        let settings = &w.state.cluster.as_ref().unwrap().settings;
        format!("{} {}", settings.ca_key_pem, settings.worker_join_secret)
    };
    w.begin().unwrap();
    assert_eq!(w.state.changed_at(NodeId(2), std::iter::empty()), w.state.applied, "hosts hear of it");
    assert_eq!(w.begin(), Err(Rejection::Rotating));
    w.step(CaStep::Confirm { node: NodeId(3), step: LogIndex(1) }).unwrap();
    assert_eq!((w.advance(&[1, 2]), secrets(&w)), (vec![1, 2], "key w".to_owned()));
    assert_eq!((w.advance(&[3]), secrets(&w)), (vec![2, 1], "next w".to_owned()));
    assert_eq!(w.advance(&[3]), [2, 1], "what hosts have confirmed before does not count");
    assert_eq!((w.advance(&[1, 2]), secrets(&w)), (vec![2], "next next".to_owned()));
    assert_eq!(w.advance(&[1, 2, 3]), [2]);
}

#[test]
fn force_leaves_only_hosts_behind_that_are_down_and_the_lineage_is_bounded() {
    let mut w = World::three_nodes();
    w.apply(Command::SetLiveness { nodes: vec![(NodeId(3), Liveness::Down)] }).unwrap();
    for _ in 0..=Trust::ROTATIONS {
        w.begin().unwrap();
        assert_eq!(w.clone().advance(&[1, 2]), [1, 2]);
        w.step(CaStep::Force).unwrap();
        assert_eq!([w.advance(&[1]), w.advance(&[2]), w.advance(&[1, 2])], [vec![1, 2], vec![2, 1], vec![2]]);
    }
    assert_eq!(w.trust().lineage.len(), 2 * Trust::ROTATIONS);
}
