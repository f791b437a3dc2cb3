//! Debian's etcd, for comparison: three members on loopback, and a client with the two calls that we need. Like Shoal's
//! managers, the members talk to each other over TLS.

use std::{
    fs,
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use shoal_tests::eventually;
use tokio::runtime::Runtime;
use tonic::{
    Request, Status,
    client::Grpc,
    codegen::http::uri::PathAndQuery,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

const MEMBERS: [u16; 3] = [1, 2, 3];
const START_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Etcd {
    members: Vec<Child>,
    /// The leader's URL. Other members forward writes to the leader anyway.
    pub(crate) leader: String,
}

impl Etcd {
    /// Starts etcd in the network namespace of a process, which must also be the runtime's. Its data is below `dir`.
    pub(crate) fn start(namespace_of: u32, dir: &Path, runtime: &Runtime) -> anyhow::Result<Self> {
        let cluster = MEMBERS.map(|n| format!("e{n}={}", peer_url(n))).join(",");
        let mut etcd = Self { members: Vec::new(), leader: String::new() };
        for n in MEMBERS {
            let data = dir.join(format!("etcd-{n}"));
            let log = fs::File::create(data.with_extension("log"))?;
            // Like each manager, it gets a session of its own, and not this program's priority.
            let member = Command::new("setsid")
                .args(["nice", "-n", &(-crate::stage::NICE).to_string(), "nsenter"])
                .arg(format!("--net=/proc/{namespace_of}/ns/net"))
                .args(["--", "etcd", "--name", &format!("e{n}"), "--data-dir"])
                .arg(&data)
                .args(["--listen-client-urls", &client_url(n), "--advertise-client-urls", &client_url(n)])
                .args(["--listen-peer-urls", &peer_url(n), "--initial-advertise-peer-urls", &peer_url(n)])
                .args(["--peer-auto-tls", "--initial-cluster", &cluster, "--log-level", "error"])
                .stdout(Stdio::null())
                .stderr(log)
                .spawn()
                .context("start nsenter")?;
            etcd.members.push(member);
        }
        etcd.leader = eventually("etcd has a leader", START_TIMEOUT, || {
            for member in &mut etcd.members {
                let ended = member.try_wait()?;
                ensure!(ended.is_none(), "a member ended; is etcd in the PATH?");
            }
            let leads = |n: &u16| runtime.block_on(async { Client::new(&client_url(*n)).ok()?.leads().await.ok() });
            let leader = MEMBERS.into_iter().find(|n| leads(n) == Some(true));
            leader.map(client_url).context("no member leads")
        })?;
        Ok(etcd)
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for member in &mut self.members {
            let _ = member.kill();
            let _ = member.wait();
        }
    }
}

fn client_url(n: u16) -> String {
    format!("http://127.0.0.1:{}", 2379 + 100 * n)
}

fn peer_url(n: u16) -> String {
    format!("https://127.0.0.1:{}", 2380 + 100 * n)
}

pub(crate) struct Client(Grpc<Channel>);

impl Client {
    /// Connects at the first call. Works only inside a tokio runtime.
    pub(crate) fn new(url: &str) -> anyhow::Result<Self> {
        Ok(Self(Grpc::new(Endpoint::from_shared(url.to_owned())?.connect_lazy())))
    }

    pub(crate) async fn put(&mut self, key: String, value: Vec<u8>) -> Result<(), Status> {
        self.call("/etcdserverpb.KV/Put", Put { key, value }).await.map(|Empty {}| ())
    }

    async fn leads(&mut self) -> Result<bool, Status> {
        let status: MemberStatus = self.call("/etcdserverpb.Maintenance/Status", Empty {}).await?;
        Ok(status.leader != 0 && status.header.is_some_and(|header| header.member == status.leader))
    }

    async fn call<M, R>(&mut self, path: &'static str, message: M) -> Result<R, Status>
    where
        M: prost::Message + Send + Sync + 'static,
        R: prost::Message + Default + Send + Sync + 'static,
    {
        self.0.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let codec = ProstCodec::<M, R>::default();
        Ok(self.0.unary(Request::new(message), PathAndQuery::from_static(path), codec).await?.into_inner())
    }
}

// The fields of etcd's rpc.proto that we use.

#[derive(Clone, PartialEq, prost::Message)]
struct Empty {}

#[derive(Clone, PartialEq, prost::Message)]
struct Put {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Header {
    #[prost(uint64, tag = "2")]
    member: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct MemberStatus {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}
