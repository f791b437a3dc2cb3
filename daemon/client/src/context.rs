//! A context names a cluster and the endpoints of its managers. Each connection checks the cluster's id, so a command never
//! reaches another cluster that has taken over a host's name or address.

mod key;
pub mod store;

use serde::{Deserialize, Serialize};
use shoal_proto::pb;
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::{
    Client,
    endpoint::{
        self, Attendance, Endpoint,
        ssh::{SSH_LABEL, destination},
    },
};

pub use key::Key;

/// The most endpoints of a context: more than a cluster should have managers. Each dead one delays a command by seconds.
pub const ENDPOINTS_MAX: usize = 16;
/// How long a manager may take to name its cluster. It outlasts an election.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Context {
    /// The cluster's id.
    pub cluster: String,
    /// The endpoints are tried in this order.
    pub endpoints: Vec<Endpoint>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("expected 1 to {ENDPOINTS_MAX} endpoints for a context")]
    Count,
    #[error("{0} is relative: expected ssh://{0}, or the absolute path of a socket")]
    Relative(Endpoint),
    #[error(transparent)]
    Dial(#[from] endpoint::Error),
    #[error("{0} does not answer as a manager: {1}; -H {0} reaches that host without this check")]
    NoManager(Endpoint, String),
    #[error("{endpoint} is a host of another cluster: its id is {found}, not {wanted}")]
    OtherCluster { endpoint: Box<Endpoint>, found: String, wanted: String },
    /// A manager has refused the key. No other endpoint is tried, because all managers would refuse it.
    #[error("{0}")]
    Refused(String),
    #[error(
        "no manager can check your key, so they have probably no quorum; running: {}; not answering: {}",
        listed(refusing),
        listed(silent)
    )]
    NoQuorum { refusing: Vec<Endpoint>, silent: Vec<Endpoint> },
    #[error("an invitation needs an endpoint tls://HOST")]
    NoTls,
    #[error(transparent)]
    Store(#[from] store::Error),
}

fn listed(endpoints: &[Endpoint]) -> String {
    let names = Vec::from_iter(endpoints.iter().map(ToString::to_string));
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

impl Error {
    fn answered(endpoint: &Endpoint, status: &Status) -> Self {
        match status.code() {
            Code::Unauthenticated => Self::Refused(status.message().to_owned()),
            _ => Self::NoManager(endpoint.clone(), status.message().to_owned()),
        }
    }
}

impl Context {
    /// Asks each endpoint for its cluster. One has to answer, and all that answer have to agree.
    pub async fn discover(endpoints: Vec<Endpoint>, attendance: Attendance, key: &Key) -> Result<Self, Error> {
        if endpoints.len() > ENDPOINTS_MAX {
            return Err(Error::Count);
        }
        if let Some(relative) = endpoints.iter().find(|at| matches!(at, Endpoint::Unix(path) if path.is_relative())) {
            return Err(Error::Relative(relative.clone()));
        }
        let mut cluster: Option<String> = None;
        for (index, endpoint) in endpoints.iter().enumerate() {
            match manager(endpoint, cluster.as_deref(), attendance, key).await {
                Ok((_, id)) => cluster = Some(id),
                Err(other @ (Error::OtherCluster { .. } | Error::Refused(_))) => return Err(other),
                Err(last) if cluster.is_none() && index + 1 == endpoints.len() => return Err(last),
                Err(why) => attendance.note(&format!("warning: {why}")),
            }
        }
        Ok(Self { cluster: cluster.ok_or(Error::Count)?, endpoints })
    }

    /// Connects to the first endpoint that answers as a manager of the cluster. If none does, the error is the last one's.
    pub async fn dial(&self, attendance: Attendance, key: &Key) -> Result<Client, Error> {
        let (last, others) = self.endpoints.split_last().ok_or(Error::Count)?;
        let dial = async |endpoint| Ok(manager(endpoint, Some(&self.cluster), attendance, key).await?.0);
        for endpoint in others {
            match dial(endpoint).await {
                Ok(client) => return Ok(client),
                Err(refused @ Error::Refused(_)) => return Err(refused),
                Err(why) => attendance.note(&format!("warning: {why}")),
            }
        }
        dial(last).await
    }

    /// Adds the managers whose label says where ssh reaches them, if the context uses ssh. It removes no endpoint: the label may name
    /// an address that this machine cannot reach.
    pub fn learn(&mut self, nodes: &[pb::Node]) {
        if !self.endpoints.iter().any(|at| matches!(at, Endpoint::Ssh(_))) {
            return;
        }
        let labels =
            nodes.iter().filter(|node| node.role() == pb::Role::Manager).filter_map(|it| it.labels.get(SSH_LABEL));
        for endpoint in labels.filter_map(|label| destination(label).ok()).map(Endpoint::Ssh) {
            if self.endpoints.len() < ENDPOINTS_MAX && !self.endpoints.contains(&endpoint) {
                self.endpoints.push(endpoint);
            }
        }
    }

    /// Like [`Self::dial`], but if no manager has a quorum, it returns one without. A user's key is checked by a quorum,
    /// so an endpoint with TLS then gives only [`Error::NoQuorum`].
    pub async fn dial_for_diagnosis(&self, attendance: Attendance, key: &Key) -> Result<Client, Error> {
        let (mut without_quorum, mut refusing, mut failures) = (None, Vec::new(), Vec::new());
        for endpoint in &self.endpoints {
            match self.examine(endpoint, attendance, key).await {
                Ok((client, true)) => return Ok(client),
                Ok((client, false)) => drop(without_quorum.get_or_insert(client)),
                Err(refused @ Error::Refused(_)) => return Err(refused),
                Err(Error::NoManager(endpoint @ Endpoint::Tls(_), _)) => refusing.push(endpoint),
                Err(why) => failures.push((endpoint.clone(), why)),
            }
        }
        match (without_quorum, refusing.is_empty()) {
            (Some(client), _) => Ok(client),
            (None, false) => {
                Err(Error::NoQuorum { refusing, silent: failures.into_iter().map(|(at, _)| at).collect() })
            }
            (None, true) => {
                let (_, last) = failures.pop().ok_or(Error::Count)?;
                failures.iter().for_each(|(_, why)| attendance.note(&format!("warning: {why}")));
                Err(last)
            }
        }
    }

    /// Connects to a manager of the cluster, and tells whether it has a quorum.
    async fn examine(&self, endpoint: &Endpoint, attendance: Attendance, key: &Key) -> Result<(Client, bool), Error> {
        if matches!(endpoint, Endpoint::Tls(_)) {
            return Ok((manager(endpoint, Some(&self.cluster), attendance, key).await?.0, true));
        }
        let (client, request) =
            (endpoint.dial(attendance, None).await?, pb::GetOverviewRequest { is_brief: true, ..Default::default() });
        let answer = timeout(ANSWER_TIMEOUT, client.diagnosis().get_overview(request)).await;
        let answer = answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("timed out")));
        let pb::Overview { cluster: found, has_quorum, .. } =
            answer.map_err(|it| Error::answered(endpoint, &it))?.into_inner();
        if found != self.cluster {
            return Err(Error::OtherCluster { endpoint: endpoint.clone().into(), found, wanted: self.cluster.clone() });
        }
        Ok((client, has_quorum))
    }
}

/// Connects to a manager, and also returns the id of its cluster. Fails if that is not `wanted`.
async fn manager(
    endpoint: &Endpoint,
    wanted: Option<&str>,
    attendance: Attendance,
    key: &Key,
) -> Result<(Client, String), Error> {
    let client = endpoint.dial(attendance, key.key.as_ref()).await?;
    let asked = async {
        match endpoint {
            Endpoint::Tls(_) => {
                let caller = client.users().get_caller(pb::GetCallerRequest {}).await?.into_inner();
                key.follow(&caller.ca_sha256, attendance);
                Ok(caller.cluster)
            }
            Endpoint::Unix(_) | Endpoint::Ssh(_) => {
                Ok(client.control().get_cluster(pb::GetClusterRequest {}).await?.into_inner().id)
            }
        }
    };
    let answer = timeout(ANSWER_TIMEOUT, asked).await.unwrap_or_else(|_| Err(Status::deadline_exceeded("timed out")));
    let found = answer.map_err(|status| Error::answered(endpoint, &status))?;
    match wanted.filter(|wanted| *wanted != found) {
        Some(wanted) => {
            Err(Error::OtherCluster { endpoint: endpoint.clone().into(), found, wanted: wanted.to_owned() })
        }
        None => Ok((client, found)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_context_with_ssh_learns_each_manager_once() {
        let node = |role: pb::Role, at: &str| pb::Node {
            role: role.into(),
            labels: [(SSH_LABEL.to_owned(), at.to_owned())].into(),
            ..Default::default()
        };
        let nodes = [
            node(pb::Role::Manager, "ssh://root@a"),
            node(pb::Role::Manager, "ssh://root@b"),
            node(pb::Role::Manager, "ssh://-oProxyCommand=x"),
            node(pb::Role::Worker, "ssh://root@c"),
        ];
        for (own, learned) in
            [("ssh://root@a", &["ssh://root@a", "ssh://root@b"][..]), ("/run/a.sock", &["/run/a.sock"])]
        {
            let mut context = Context { cluster: String::new(), endpoints: vec![own.parse().unwrap()] };
            context.learn(&nodes);
            assert_eq!(context.endpoints, Vec::from_iter(learned.iter().map(|it| it.parse().unwrap())));
        }
    }
}
