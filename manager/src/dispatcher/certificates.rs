//! Gives the certificates of routed names, with their keys, to the hosts that run a proxy.

use shoal_common::{LogIndex, NodeId};
use shoal_proto::pb;
use shoal_state::State;
use tonic::Status;

/// A reply ends with the certificate that makes it larger than this.
const REPLY_BYTES: usize = 1 << 20;

/// The first of the certificates that were stored after this entry.
pub(super) fn after(state: &State, host: NodeId, entry: LogIndex) -> Result<pb::GetCertificatesReply, Status> {
    if !state.has_routes() || !state.nodes.get(&host).is_some_and(|node| state.is_proxy_host(node)) {
        return Err(Status::failed_precondition(format!("{host} runs no proxy")));
    }
    let mut all = Vec::from_iter(state.domains.iter().filter_map(|(name, it)| Some((name, it.certificate.as_ref()?))));
    all.sort_by_key(|(_, (_, stored))| *stored);
    let names = all.iter().map(|(name, _)| name.to_string()).collect();
    let (mut reply, mut bytes) = (pb::GetCertificatesReply { names, ..Default::default() }, 0);
    for (name, (certificate, stored)) in all.into_iter().filter(|(_, (_, stored))| *stored > entry) {
        let (chain, key) = (certificate.chain.clone(), certificate.key.0.clone());
        bytes += chain.len() + key.len();
        reply.certificates.push(pb::SentCertificate { host: name.to_string(), chain, key });
        if bytes > REPLY_BYTES {
            return Ok(pb::GetCertificatesReply { up_to: stored.0, ..reply });
        }
    }
    Ok(pb::GetCertificatesReply { up_to: state.proxy.certificates.0, ..reply })
}
