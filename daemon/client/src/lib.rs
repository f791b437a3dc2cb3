//! The client of a daemon: its calls, and the work that takes several of them. It prints nothing: notes and warnings are
//! returned. The commands use it, and so do Docker's API and the plugins of other runtimes.

pub mod containers;
pub mod context;
pub mod convergence;
pub mod drain;
pub mod endpoint;
pub mod engine;
pub mod events;
pub mod findings;
pub mod images;
mod level;
pub mod logins;
pub mod networks;
pub mod nodes;
pub mod one_off;
pub mod pin;
pub mod projects;
pub mod prune;
pub mod recovery;
pub mod restart;
pub mod servers;
pub mod services;
pub mod slots;
pub mod snapshots;
pub mod state;
pub mod uploads;
pub mod volumes;
pub mod wait;

use futures::TryFutureExt as _;
use hyper_util::rt::TokioIo;
use shoal_proto::{
    MAX_MESSAGE_BYTES,
    pb::{
        control_client::ControlClient, diagnosis_client::DiagnosisClient, guests_client::GuestsClient,
        host_control_client::HostControlClient, local_node_client::LocalNodeClient,
        node_containers_client::NodeContainersClient, node_disk_client::NodeDiskClient,
        snapshots_client::SnapshotsClient, uploads_client::UploadsClient, users_client::UsersClient,
    },
};
use std::{
    error::Error as _,
    io, iter,
    path::{Path, PathBuf},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::UnixStream,
};
use tonic::{
    Request, Status,
    service::{Interceptor, interceptor::InterceptedService},
    transport::{self, Endpoint, Uri},
};

pub use level::Checked;

/// The daemon's default socket.
pub const DEFAULT_SOCKET: &str = "/run/shoal/shoal.sock";

/// The largest flow-control window that HTTP/2 allows. Each call has its own window too, and a call that nobody reads
/// must not block the others.
pub const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;

#[derive(Debug, Clone)]
pub struct Client {
    channel: Checked,
    is_remote: bool,
}

/// Why there is no connection. A call that fails returns a [`Status`].
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("this user may not open {0}: run the command as root, or as a member of the daemon's socket-group")]
    Forbidden(PathBuf),
    #[error("no shoal daemon answers at {0}: start one with 'shoal daemon' (or set SHOAL_HOST)")]
    NoDaemon(PathBuf),
    #[error("no shoal daemon answers at {0}: {1}")]
    Socket(PathBuf, io::Error),
    #[error("the program that listens at {0} is not a shoal daemon: {1}")]
    OtherProgram(PathBuf, transport::Error),
}

impl Error {
    /// Classifies the error of a failed connection to a Unix socket.
    pub fn of_socket(socket: &Path, error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::PermissionDenied => Self::Forbidden(socket.to_owned()),
            io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => Self::NoDaemon(socket.to_owned()),
            _ => Self::Socket(socket.to_owned(), error),
        }
    }
}

impl Client {
    pub async fn connect(socket: &Path) -> Result<Self, Error> {
        let path = socket.to_owned();
        // Connect to the socket here first: tonic would hide the cause if the socket refuses.
        let mut first = Some(UnixStream::connect(socket).await.map_err(|e| Error::of_socket(socket, e))?);
        let dial = move || {
            let (first, path) = (first.take(), path.clone());
            async move {
                match first {
                    Some(stream) => Ok(stream),
                    None => UnixStream::connect(path).await,
                }
            }
        };
        Self::over(dial).await.map_err(|e| Error::OtherProgram(socket.to_owned(), e))
    }

    /// Talks to a daemon over any stream of bytes. `dial` is called again if one breaks.
    pub async fn over<F, S>(mut dial: impl FnMut() -> F + Send + 'static) -> Result<Self, transport::Error>
    where
        F: Future<Output = io::Result<S>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let connector = tower::service_fn(move |_: Uri| dial().map_ok(TokioIo::new));
        let endpoint =
            Endpoint::from_static("http://shoal.local").initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        let channel = endpoint.connect_with_connector(connector).await?;
        Ok(Self { channel: Checked { channel, passed: None }, is_remote: false })
    }

    fn remote(self) -> Self {
        Self { is_remote: true, ..self }
    }

    /// Makes this client refuse to change a cluster that is too old for it.
    #[must_use]
    pub fn checking_level(mut self) -> Self {
        self.channel.passed = Some(Default::default());
        self
    }

    /// True if the daemon runs on another machine, which has other files and maybe another architecture.
    pub fn is_remote(&self) -> bool {
        self.is_remote
    }

    pub fn control(&self) -> ControlClient<Checked> {
        ControlClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub fn hosts(&self) -> HostControlClient<Checked> {
        HostControlClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    /// The containers of the daemon's host, or of the given node.
    pub fn containers(&self, node: Option<u64>) -> NodeContainersClient<InterceptedService<Checked, OnNode>> {
        NodeContainersClient::with_interceptor(self.channel.clone(), OnNode(node))
    }

    /// The images and the disk of the daemon's host, or of the given node.
    pub fn disk(&self, node: Option<u64>) -> NodeDiskClient<InterceptedService<Checked, OnNode>> {
        NodeDiskClient::with_interceptor(self.channel.clone(), OnNode(node))
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub fn diagnosis(&self) -> DiagnosisClient<Checked> {
        DiagnosisClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub fn users(&self) -> UsersClient<Checked> {
        UsersClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub fn snapshots(&self) -> SnapshotsClient<Checked> {
        SnapshotsClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub fn uploads(&self) -> UploadsClient<Checked> {
        UploadsClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub fn guests(&self) -> GuestsClient<Checked> {
        GuestsClient::new(self.channel.clone())
    }

    pub fn local(&self) -> LocalNodeClient<Checked> {
        LocalNodeClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }
}

/// Metadata key for calls to a host's containers: the id of the node, if it is not the daemon's host.
pub const ON_NODE: &str = "shoal-on-node";

/// Adds [`ON_NODE`] to each call.
#[derive(Debug, Clone, Copy)]
pub struct OnNode(Option<u64>);

impl Interceptor for OnNode {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(node) = self.0 {
            request.metadata_mut().insert(ON_NODE, node.into());
        }
        Ok(request)
    }
}

/// Whether a call failed because the other side closed its TLS connection without announcing that.
pub fn is_cut_off(status: &Status) -> bool {
    iter::successors(status.source(), |cause| (*cause).source()).any(|cause| {
        let io = cause.downcast_ref::<io::Error>().or_else(|| cause.downcast_ref::<h2::Error>()?.get_io());
        io.is_some_and(|io| io.kind() == io::ErrorKind::UnexpectedEof)
    })
}

/// Returns a new id for a request. The managers recognize a retry by it.
pub fn request_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_missing_daemon_is_reported_with_how_to_start_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let socket = dir.path().join("no.sock");
        let f = Client::connect(&socket).await.expect_err("nobody listens");
        let want = format!(
            "no shoal daemon answers at {}: start one with 'shoal daemon' (or set SHOAL_HOST)",
            socket.display()
        );
        assert_eq!(f.to_string(), want);
    }

    #[test]
    fn a_request_id_is_32_hex_digits_and_never_the_same() {
        let (a, b) = (request_id(), request_id());
        assert!(a.len() == 32 && a.chars().all(|c| c.is_ascii_hexdigit()) && a != b);
    }
}
