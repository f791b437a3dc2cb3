//! The connection to the local daemon's socket.

use hyper_util::rt::TokioIo;
use shoal_proto::{
    MAX_MESSAGE_BYTES,
    pb::{
        self, control_client::ControlClient, guests_client::GuestsClient, host_control_client::HostControlClient,
        local_node_client::LocalNodeClient, node_containers_client::NodeContainersClient,
        node_disk_client::NodeDiskClient,
    },
};
use std::{io, path::Path, sync::Once};
use tokio::net::UnixStream;
use tonic::{
    Request, Status,
    service::{Interceptor, interceptor::InterceptedService},
    transport::{Channel, Endpoint, Uri},
};

use crate::{
    failure::{Exit, Failure},
    out,
};

#[derive(Debug, Clone)]
pub(crate) struct Client {
    channel: Channel,
}

impl Client {
    pub(crate) async fn connect(socket: &Path) -> Result<Self, Failure> {
        // Connect to the socket here first: tonic would hide the cause if the socket refuses.
        let first = UnixStream::connect(socket).await.map_err(|e| unreachable(socket, &e))?;
        let mut first = Some(first);
        let path = socket.to_owned();
        let channel = Endpoint::from_static("http://shoal.local")
            .connect_with_connector(tower::service_fn(move |_: Uri| {
                let (first, path) = (first.take(), path.clone());
                async move {
                    let stream = match first {
                        Some(stream) => stream,
                        None => UnixStream::connect(path).await?,
                    };
                    Ok::<_, io::Error>(TokioIo::new(stream))
                }
            }))
            .await
            .map_err(|e| {
                Failure::new(
                    Exit::NoManager,
                    format!("the program that listens at {} is not a shoal daemon: {e}", socket.display()),
                )
            })?;
        Ok(Self { channel })
    }

    pub(crate) fn control(&self) -> ControlClient<Channel> {
        ControlClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(crate) fn hosts(&self) -> HostControlClient<Channel> {
        HostControlClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    /// The containers as the managers know them. If no manager answers, the host answers from its own records, and a
    /// note says so once.
    pub(crate) async fn list_containers(
        &self,
        asked: pb::ListContainersRequest,
    ) -> Result<Vec<pb::Container>, Failure> {
        static SAID: Once = Once::new();
        let reply = self.hosts().list_containers(asked).await?.into_inner();
        if !reply.known_by.is_empty() {
            SAID.call_once(|| {
                out::note(format!("no manager answers: this is what host {} knows itself", reply.known_by));
            });
        }
        Ok(reply.containers)
    }

    /// The containers of the daemon's host, or of the given node.
    pub(crate) fn containers(&self, node: Option<u64>) -> NodeContainersClient<InterceptedService<Channel, OnNode>> {
        NodeContainersClient::with_interceptor(self.channel.clone(), OnNode(node))
    }

    /// The images and the disk of the daemon's host, or of the given node.
    pub(crate) fn disk(&self, node: Option<u64>) -> NodeDiskClient<InterceptedService<Channel, OnNode>> {
        NodeDiskClient::with_interceptor(self.channel.clone(), OnNode(node))
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(crate) fn guests(&self) -> GuestsClient<Channel> {
        GuestsClient::new(self.channel.clone())
    }

    pub(crate) fn local(&self) -> LocalNodeClient<Channel> {
        LocalNodeClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }
}

fn unreachable(socket: &Path, e: &io::Error) -> Failure {
    let path = socket.display();
    match e.kind() {
        io::ErrorKind::PermissionDenied => {
            Failure::new(Exit::NotAllowed, format!("this user may not open {path}: run the command as root"))
        }
        io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => Failure::new(
            Exit::NoManager,
            format!("no shoal daemon answers at {path}: start one with 'shoal daemon' (or set SHOAL_HOST)"),
        ),
        _ => Failure::new(Exit::NoManager, format!("no shoal daemon answers at {path}: {e}")),
    }
}

/// Metadata key for calls to a host's containers: the id of the node, if it is not the daemon's host.
pub(crate) const ON_NODE: &str = "shoal-on-node";

/// Adds [`ON_NODE`] to each call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OnNode(Option<u64>);

impl Interceptor for OnNode {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(node) = self.0 {
            request.metadata_mut().insert(ON_NODE, node.into());
        }
        Ok(request)
    }
}

/// Created once for each user request, so that the managers recognize a retry.
pub(crate) fn request_id() -> String {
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
        assert_eq!(f.exit, Exit::NoManager);
        let want = format!(
            "no shoal daemon answers at {}: start one with 'shoal daemon' (or set SHOAL_HOST)",
            socket.display()
        );
        assert_eq!(f.message, want);
    }

    #[test]
    fn a_request_id_is_32_hex_digits_and_never_the_same() {
        let (a, b) = (request_id(), request_id());
        assert!(a.len() == 32 && a.chars().all(|c| c.is_ascii_hexdigit()) && a != b);
    }
}
