//! A context: a cluster, and the endpoints of its managers. A command never reaches another cluster through it, also if
//! a host's name or address has passed to one.

pub mod store;

use serde::{Deserialize, Serialize};
use shoal_proto::pb;
use std::time::Duration;
use tokio::time::timeout;

use crate::{
    Client,
    endpoint::{self, Attendance, Endpoint},
};

/// More managers than a cluster should have. Each one that is off costs a command some seconds.
pub const ENDPOINTS_MAX: usize = 16;
/// How long a manager may take to name its cluster. It outlasts an election.
const ANSWERS_WITHIN: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Context {
    /// The cluster's id.
    pub cluster: String,
    /// In the order in which they are tried.
    pub endpoints: Vec<Endpoint>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("a context has 1 to {ENDPOINTS_MAX} endpoints")]
    Count,
    #[error("{0} is relative: expected ssh://{0}, or the absolute path of a socket")]
    Relative(Endpoint),
    #[error(transparent)]
    Dial(#[from] endpoint::Error),
    #[error("{0} does not answer as a manager: {1}; -H {0} reaches that host without this check")]
    NoManager(Endpoint, String),
    #[error("{endpoint} is a host of another cluster: its id is {found}, not {wanted}")]
    OtherCluster { endpoint: Endpoint, found: String, wanted: String },
}

impl Context {
    /// Asks each endpoint for its cluster. One has to answer, and all that answer have to agree.
    pub async fn discover(endpoints: Vec<Endpoint>, attendance: Attendance) -> Result<Self, Error> {
        if endpoints.len() > ENDPOINTS_MAX {
            return Err(Error::Count);
        }
        if let Some(relative) = endpoints.iter().find(|at| matches!(at, Endpoint::Unix(path) if path.is_relative())) {
            return Err(Error::Relative(relative.clone()));
        }
        let mut cluster: Option<String> = None;
        for (index, endpoint) in endpoints.iter().enumerate() {
            match manager(endpoint, cluster.as_deref(), attendance).await {
                Ok((_, id)) => cluster = Some(id),
                Err(other @ Error::OtherCluster { .. }) => return Err(other),
                Err(last) if cluster.is_none() && index + 1 == endpoints.len() => return Err(last),
                Err(why) => attendance.note(&format!("warning: {why}")),
            }
        }
        Ok(Self { cluster: cluster.ok_or(Error::Count)?, endpoints })
    }

    /// Connects to the first endpoint that answers as a manager of the cluster. If none does, the error is the last one's.
    pub async fn dial(&self, attendance: Attendance) -> Result<Client, Error> {
        let (last, others) = self.endpoints.split_last().ok_or(Error::Count)?;
        let dial = async |endpoint| Ok(manager(endpoint, Some(&self.cluster), attendance).await?.0);
        for endpoint in others {
            match dial(endpoint).await {
                Ok(client) => return Ok(client),
                Err(why) => attendance.note(&format!("warning: {why}")),
            }
        }
        dial(last).await
    }
}

/// A connection to a manager, and the id of its cluster.
async fn manager(endpoint: &Endpoint, wanted: Option<&str>, attendance: Attendance) -> Result<(Client, String), Error> {
    let client = endpoint.dial(attendance).await?;
    let no_manager = |why: &str| Error::NoManager(endpoint.clone(), why.to_owned());
    let answer = timeout(ANSWERS_WITHIN, client.control().get_cluster(pb::GetClusterRequest {})).await;
    let found = answer.map_err(|_| no_manager("timed out"))?.map_err(|e| no_manager(e.message()))?.into_inner().id;
    match wanted.filter(|wanted| *wanted != found) {
        Some(wanted) => Err(Error::OtherCluster { endpoint: endpoint.clone(), found, wanted: wanted.to_owned() }),
        None => Ok((client, found)),
    }
}
