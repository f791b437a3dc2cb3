//! Creates the first manager of a new cluster or of one that was lost, or opens a manager that has a certificate.

use ipnet::{Ipv4Net, Ipv6Net};
use shoal_common::{
    LogIndex, NodeId,
    node::{Availability, NodeDescription, Role},
    snapshot::Access,
};
use shoal_raft::{Connector, Consensus, Heartbeat, OpenError, Owner, ProposeError, Settings};
use shoal_rt::{Credentials, Identity, JoinToken, clock, connect::connect_raft, token::CaDigest};
use shoal_state::{ClusterSettings, Command, Encryption, Founder, Proposal, Rejection, RequestId, State};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::Path,
    sync::Arc,
};
use tonic::{Status, transport::Channel};

use super::{backup::Backup, epoch};
use crate::{
    Manager,
    ca::{self, Ca},
    refused,
};

/// The id of the first node. Ids come from the log, and this is the first one that it gives out.
pub const FIRST: NodeId = NodeId(1);

/// The permanent settings of a cluster, from `shoal init`.
#[derive(Debug, Clone)]
pub struct Founding {
    /// The unique name of the log's store.
    pub incarnation: String,
    pub description: NodeDescription,
    pub address_pools: Vec<Ipv4Net>,
    pub subnet_prefix_len: u8,
    pub data_path_port: u16,
    pub encryption: Encryption,
    pub availability: Availability,
}

/// A cluster with one manager. Others can join once the identity in its credentials is stored.
#[derive(Debug)]
pub struct Founded {
    pub manager: Manager,
    pub worker_token: JoinToken,
    pub manager_token: JoinToken,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot create the cluster's CA")]
    Ca(#[from] ca::Error),
    #[error("cannot use the new certificate")]
    Identity(#[from] shoal_rt::identity::Error),
    #[error(
        "{managing} of the {all} managers in the backup answer, which is a quorum, so their cluster is not lost: to \
         restore the backup, first stop their daemons"
    )]
    NotLost { managing: usize, all: usize },
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Rejected(#[from] Rejection),
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        match error {
            Error::Rejected(rejection) => refused(rejection),
            Error::Propose(unanswered) => refused(unanswered),
            Error::Ca(_) | Error::Identity(_) | Error::Open(_) | Error::NotLost { .. } => {
                let cause = std::error::Error::source(&error).map(|c| format!(": {c}")).unwrap_or_default();
                Status::failed_precondition(format!("{error}{cause}"))
            }
        }
    }
}

/// Connects to other members with the present certificate.
#[derive(Debug)]
struct ByCertificate(Credentials);

#[tonic::async_trait]
impl Connector for ByCertificate {
    async fn connect(
        &self,
        node: NodeId,
        addr: SocketAddr,
    ) -> Result<Channel, Box<dyn std::error::Error + Send + Sync>> {
        Ok(connect_raft(addr, node, &self.0).await?)
    }
}

/// A unique name for the store of a host that becomes a manager.
pub fn new_incarnation() -> String {
    data_encoding::HEXLOWER.encode(&rand::random::<[u8; 12]>())
}

/// Creates the store and returns its incarnation (its unique name). An existing store that was never used keeps its own. The
/// caller must save the incarnation durably before it opens the store. From then on, the host may open no other store.
pub async fn create(raft_dir: &Path, credentials: &Credentials, incarnation: String) -> Result<String, Error> {
    // A store of the first release has no incarnation yet. It gets `incarnation` when it is opened.
    if shoal_raft::needs_migration(raft_dir) {
        return Ok(incarnation);
    }
    Ok(shoal_raft::create(raft_dir, owner(credentials, incarnation)).await?.incarnation)
}

fn owner(credentials: &Credentials, incarnation: String) -> Owner {
    let identity = credentials.current();
    Owner { cluster: identity.first_ca.to_string(), node: identity.node.0, incarnation }
}

/// Opens this host's member of the Raft group, with the store of that incarnation. A new member waits until the leader
/// adds it.
pub async fn open(
    raft_dir: &Path,
    credentials: Credentials,
    incarnation: String,
    seen: LogIndex,
    heartbeat: Heartbeat,
) -> Result<Manager, Error> {
    let node = credentials.current().node;
    let owner = owner(&credentials, incarnation);
    shoal_raft::migrate(raft_dir, owner.clone()).await?;
    let settings = Settings { stands_from: seen, heartbeat, ..Settings::new(owner, raft_dir.to_owned()) };
    let consensus = Consensus::open(settings, Arc::new(ByCertificate(credentials.clone()))).await?;
    let lines = crate::Lines::new(credentials.clone(), consensus.state());
    Ok(Manager { node, consensus, credentials, lines })
}

/// Creates the CA, the log and its first entries in a directory without a log. Files that remain after a failure are
/// useless.
pub async fn found(raft_dir: &Path, founding: Founding, heartbeat: Heartbeat) -> Result<Founded, Error> {
    ca::tunnels::check_new(founding.encryption.by_default, &founding.description).map_err(Rejection::from)?;
    let id = data_encoding::HEXLOWER.encode(&rand::random::<[u8; 12]>());
    let material = ca::generate(&id)?;
    let settings = ClusterSettings {
        encryption: founding.encryption,
        id,
        ca_certificate_pem: material.certificate_pem,
        ca_key_pem: material.key_pem,
        worker_join_secret: JoinToken::new_secret(),
        manager_join_secret: JoinToken::new_secret(),
        address_pools: founding.address_pools,
        subnet_prefix_len: founding.subnet_prefix_len,
        ula_prefix: ula_prefix(rand::random()),
        data_path_port: founding.data_path_port,
    };
    let credentials = Credentials::new(own_identity(&settings, FIRST)?);
    let [worker_token, manager_token] = tokens(&credentials, &settings);
    let incarnation = create(raft_dir, &credentials, founding.incarnation).await?;
    let manager = open(raft_dir, credentials, incarnation, LogIndex(0), heartbeat).await?;
    let control_addr = founding.description.control_addr;
    let entries = first_entries(settings, founding.description, founding.availability);
    match begin(&manager.consensus, control_addr, entries).await {
        Ok(()) => Ok(Founded { manager, worker_token, manager_token }),
        Err(error) => {
            manager.consensus.shutdown().await;
            Err(error)
        }
    }
}

/// Issues a manager's certificate for this node with the CA's key, which every manager has.
fn own_identity(settings: &ClusterSettings, node: NodeId) -> Result<Identity, Error> {
    let authority = Ca::from_settings(settings)?;
    let (key, request) = ca::signing_request()?;
    let certificate = authority.sign(&request, node, Role::Manager, clock::now())?;
    Ok(Identity::new(key, certificate, authority.certificate_der().to_vec())?)
}

/// A new certificate for this manager, from its own copy of the state. `None` if it is no manager there.
///
/// After more than 90 days without power, all certificates of a cluster have expired, so no manager can ask another.
pub fn renewed(manager: &Manager) -> Option<Result<Identity, Error>> {
    let state = manager.consensus.state().borrow().clone();
    let cluster = state.cluster.as_ref().filter(|_| state.is_manager(manager.node))?;
    Some(own_identity(&cluster.settings, manager.node).map(|identity| identity.trusting(&cluster.trust)))
}

/// The join tokens for workers and for managers.
fn tokens(credentials: &Credentials, settings: &ClusterSettings) -> [JoinToken; 2] {
    let ca = CaDigest::of(&credentials.current().ca);
    let end = Some(JoinToken::default_end(clock::now()));
    [&settings.worker_join_secret, &settings.manager_join_secret].map(|secret| JoinToken::issue(ca, secret, end))
}

/// Makes this host, whose Raft member is stopped, the only manager of its cluster. The other managers that are still
/// `answering` become workers. Returns the join tokens.
pub async fn continue_alone(
    raft_dir: &Path,
    credentials: &Credentials,
    incarnation: String,
    control_addr: SocketAddr,
    answering: BTreeSet<NodeId>,
) -> Result<[JoinToken; 2], Error> {
    let founder = Founder::Survivor { node: credentials.current().node, answering };
    let change = move |state: State| state.in_next_epoch(clock::now(), &founder).map(|(state, _)| state);
    let owner = owner(credentials, incarnation);
    let state = shoal_raft::continue_alone(raft_dir, owner, control_addr, change).await??;
    let cluster = state.cluster.as_ref().ok_or(Rejection::NotInitialised)?;
    Ok(tokens(credentials, &cluster.settings))
}

/// A backup, converted to the state of a new first manager.
#[derive(Debug)]
pub struct Restoring {
    pub node: NodeId,
    control_addr: SocketAddr,
    state: State,
    /// The managers in the backup.
    managers: BTreeMap<NodeId, SocketAddr>,
}

impl Restoring {
    pub fn new(backup: Backup, host: NodeDescription, availability: Availability) -> Result<Self, Error> {
        let control_addr = host.control_addr;
        let founder = Founder::Newcomer { description: Box::new(host), availability };
        let managers = backup.state.managers().map(|m| (m.id, m.description.control_addr)).collect();
        let (state, node) = backup.state.in_next_epoch(clock::now(), &founder)?;
        Ok(Self { node, control_addr, state, managers })
    }

    /// Lets the cluster fetch its volumes from the snapshots at this location, as hosts join.
    pub fn recover_from(&mut self, access: Access) {
        self.state.recover_from(access, self.node);
    }

    /// Refuses if the managers in the backup still have a quorum: there would be two clusters with the same addresses.
    async fn refuse_beside_a_quorum(&self, settings: &ClusterSettings) -> Result<(), Error> {
        let credentials = Credentials::new(own_identity(settings, self.node)?);
        let (managing, all) =
            (epoch::survey(&credentials, self.managers.clone()).await.managing.len(), self.managers.len());
        if managing * 2 > all { Err(Error::NotLost { managing, all }) } else { Ok(()) }
    }
}

/// Like [`found`], for a cluster that was lost.
pub async fn restore(
    raft_dir: &Path,
    restoring: Restoring,
    incarnation: String,
    heartbeat: Heartbeat,
) -> Result<Founded, Error> {
    let settings = restoring.state.cluster.as_ref().ok_or(Rejection::NotInitialised)?.settings.clone();
    restoring.refuse_beside_a_quorum(&settings).await?;
    let Restoring { node, control_addr, state, .. } = restoring;
    let trust = state.cluster.as_ref().map(|cluster| cluster.trust.clone()).unwrap_or_default();
    let credentials = Credentials::new(own_identity(&settings, node)?.trusting(&trust));
    let [worker_token, manager_token] = tokens(&credentials, &settings);
    let incarnation = create(raft_dir, &credentials, incarnation).await?;
    let owner = owner(&credentials, incarnation.clone());
    shoal_raft::continue_alone(raft_dir, owner, control_addr, move |_| Ok::<_, Rejection>(state)).await??;
    let manager = open(raft_dir, credentials, incarnation, LogIndex(0), heartbeat).await?;
    Ok(Founded { manager, worker_token, manager_token })
}

/// Each proposal has a request id, because it is repeated if its answer is lost. Without an id, the second
/// `InitCluster` would find the cluster of the first, and `init` would fail with "this cluster is already initialised".
fn first_entries(cluster: ClusterSettings, node: NodeDescription, availability: Availability) -> Vec<Proposal> {
    let mut commands = vec![Command::InitCluster { cluster: Box::new(cluster), node }];
    if availability != Availability::Active {
        commands.push(Command::set_availability(FIRST, availability));
    }
    let at = clock::now();
    commands
        .into_iter()
        .map(|command| Proposal { by: None, at, request: Some(RequestId(rand::random())), command })
        .collect()
}

async fn begin(consensus: &Consensus, control_addr: SocketAddr, entries: Vec<Proposal>) -> Result<(), Error> {
    consensus.bootstrap(control_addr).await?;
    for entry in entries {
        consensus.propose(entry).await?.1?;
    }
    Ok(())
}

/// A /48 below fd00::/8 with a random global id (RFC 4193).
fn ula_prefix(global_id: [u8; 5]) -> Ipv6Net {
    let mut octets = [0u8; 16];
    octets[0] = 0xfd;
    octets[1..6].copy_from_slice(&global_id);
    Ipv6Net::new_assert(octets.into(), 48)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use shoal_common::{Level, Mtu, service::Amount};

    fn founding() -> Founding {
        let control_addr: SocketAddr = "192.0.2.1:2377".parse().unwrap();
        let description = NodeDescription {
            boot_id: None,
            unplugged: Vec::new(),
            tunnel: None,
            keys: Default::default(),
            generic: Default::default(),
            routes: Vec::new(),
            conditions: Vec::new(),
            hostname: "m1".to_owned(),
            control_addr,
            vtep: control_addr.ip(),
            underlay_mtu: Mtu::ETHERNET,
            underlay: vec!["192.0.2.0/24".parse().unwrap()],
            capacity: Amount::default(),
            os: "linux".to_owned(),
            arch: "x86_64".to_owned(),
            version: "0.1.0".to_owned(),
            level: Level::KNOWN,
            addresses: vec![],
            default_bridge: None,
            floating: Default::default(),
            own: Default::default(),
            supports_mesh: false,
            unreached: Default::default(),
            unreached_only: Default::default(),
        };
        Founding {
            encryption: Default::default(),
            incarnation: new_incarnation(),
            description,
            address_pools: vec!["10.0.0.0/16".parse().unwrap()],
            subnet_prefix_len: 24,
            data_path_port: 4789,
            availability: Availability::Active,
        }
    }

    /// A cluster with a CA, and m1 as its only node.
    pub(crate) fn founded_state() -> State {
        let Founding { description, address_pools, subnet_prefix_len, data_path_port, .. } = founding();
        let material = ca::generate("c1").unwrap();
        let settings = ClusterSettings {
            encryption: Default::default(),
            id: "c1".to_owned(),
            ca_certificate_pem: material.certificate_pem,
            ca_key_pem: material.key_pem,
            worker_join_secret: JoinToken::new_secret(),
            manager_join_secret: JoinToken::new_secret(),
            address_pools,
            subnet_prefix_len,
            ula_prefix: ula_prefix(rand::random()),
            data_path_port,
        };
        let mut state = State::default();
        let command = Command::InitCluster { cluster: Box::new(settings), node: description };
        state.apply(LogIndex(1), &Proposal { by: None, at: clock::now(), request: None, command }).unwrap();
        state
    }

    #[tokio::test]
    async fn a_restored_cluster_keeps_its_tokens_and_has_a_new_manager() {
        let state = founded_state();
        let mut bytes = Vec::new();
        crate::membership::backup::write(&state, clock::now(), &mut bytes).unwrap();
        let backup = crate::membership::backup::read(&bytes[..]).unwrap();
        let restoring = Restoring::new(backup, founding().description, Availability::Active).unwrap();
        let node = restoring.node;
        assert_ne!(node, FIRST);
        let dir = tempfile::tempdir().unwrap();
        let founded = restore(dir.path(), restoring, new_incarnation(), Heartbeat::default()).await.unwrap();
        assert_eq!(founded.manager.node, node);
        let settings = &state.cluster.as_ref().unwrap().settings;
        assert!(shoal_rt::token::is_issued_for(&founded.worker_token.secret, &settings.worker_join_secret));
        let now = founded.manager.consensus.read().await.unwrap();
        assert_eq!(now.nodes.keys().copied().collect::<Vec<_>>(), [node]);
        let command = Command::RotateJoinToken { role: Role::Worker, secret: "new".to_owned() };
        let proposal = Proposal { by: None, at: clock::now(), request: None, command };
        founded.manager.consensus.propose(proposal).await.unwrap().1.unwrap();
        founded.manager.consensus.shutdown().await;
    }

    #[tokio::test]
    async fn a_cluster_is_created_once_even_if_the_first_answers_are_lost() {
        let dir = tempfile::tempdir().unwrap();
        let Founding { description, .. } = founding();
        let manager = found(dir.path(), founding(), Default::default()).await.unwrap().manager;
        let cluster = manager.consensus.state().borrow().cluster.clone().unwrap().settings.clone();
        manager.consensus.bootstrap(description.control_addr).await.unwrap();
        manager.consensus.shutdown().await;

        let mut state = State::default();
        for entry in first_entries(cluster, description, Availability::Drain) {
            let mut apply = || state.apply(LogIndex(state.applied.0 + 1), &entry);
            let answer = apply();
            assert!(answer.is_ok(), "{answer:?}");
            assert_eq!(apply(), answer);
        }
        assert_eq!(state.nodes.values().map(|n| n.availability).collect::<Vec<_>>(), [Availability::Drain]);
    }
}
