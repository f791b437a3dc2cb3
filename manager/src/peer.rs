//! The sender of a request, by the certificate that TLS has verified.

use shoal_common::node::Role;
use shoal_rt::{Peer, PeerIdentity};
use std::net::SocketAddr;
use tonic::{Request, Status};

pub(crate) fn node<T>(request: &Request<T>) -> Result<PeerIdentity, Status> {
    let identity = request.extensions().get::<Peer>().and_then(|p| p.identity);
    identity.ok_or_else(|| Status::unauthenticated("this call needs a node's certificate"))
}

/// The address of the peer.
pub(crate) fn address<T>(request: &Request<T>) -> Result<SocketAddr, Status> {
    let peer = request.extensions().get::<Peer>();
    peer.map(|p| p.addr).ok_or_else(|| Status::internal("the manager cannot identify the caller of this connection"))
}

pub(crate) fn manager<T>(request: &Request<T>) -> Result<PeerIdentity, Status> {
    let identity = node(request)?;
    match identity.role {
        Role::Manager => Ok(identity),
        Role::Worker => Err(Status::permission_denied("only managers can make this call")),
    }
}
