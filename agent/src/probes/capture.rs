//! Captures the packets of one trace, and reads the kernel state that decides where they go.

use nix::sys::socket::{LinkAddr, recvfrom};
use shoal_common::{NetworkId, WorkloadId, finding::Code};
use shoal_plan::{
    Ns,
    firewall::{Hook, Ruleset},
    names,
};
use shoal_proto::pb::{self, sighting::Place};
use socket2::{Domain, Socket, Type};
use std::{collections::BTreeMap, io, net::SocketAddr, os::fd::AsRawFd as _, time::Duration};
use tokio::time::timeout;

use super::{
    health_report::paused,
    listening, namespace,
    packet::{self, ALL_PROTOCOLS, FOR_ANOTHER, OUTGOING},
    tunnel::TunnelTap,
};
use crate::Host;

/// How many packets are read in one namespace, and how many sockets are listed for one workload.
const MAX: usize = 1024;
/// How long to wait for the reconciler, which may be in a long pass, and for the state of the tunnel.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(2);

struct Tap {
    place: Place,
    workload: u64,
    socket: Socket,
    links: BTreeMap<u32, String>,
}

pub(crate) struct PacketCapture {
    host: Host,
    asked: pb::WitnessRequest,
    first_port: u16,
    data_path_port: u16,
    taps: Vec<Tap>,
    /// `None` unless the cluster is encrypted.
    tunnel: Option<TunnelTap>,
}

fn workload(id: u64) -> Option<WorkloadId> {
    (id != 0).then_some(WorkloadId(id))
}

impl PacketCapture {
    /// Starts capturing in the requested namespaces. It skips those that do not exist.
    pub(crate) async fn open(host: Host, asked: pb::WitnessRequest) -> io::Result<Self> {
        let first_port = u16::try_from(asked.first_port).map_err(io::Error::other)?;
        let duty = host.assignment().node.as_ref().map(|node| (node.data_path_port, node.tunnel.encrypts()));
        let (data_path_port, is_encrypted) = duty.unwrap_or_default();
        let sandboxes = asked.networks.iter().map(|id| (Place::Sandbox, Ns::Sandbox(NetworkId(*id))));
        let shared = [(Place::Host, Ns::Host), (Place::Tunnel, Ns::Tunnel)].into_iter().chain(sandboxes);
        let shared = shared.map(|(place, ns)| (place, 0, host.kernel().netns(ns)));
        let own = asked.workloads.iter().filter(|id| **id != 0);
        let own = own.map(|id| (Place::Workload, *id, namespace(&host, workload(*id))));
        let existing: Vec<_> = shared.chain(own).filter_map(|(place, id, ns)| Some((place, id, ns.ok()?))).collect();
        let (mut taps, mut tunnel) = (Vec::new(), None);
        for (place, workload, ns) in existing {
            let socket = ns.socket(Domain::PACKET, Type::DGRAM, Some(ALL_PROTOCOLS.into())).await?;
            socket.attach_filter(&packet::filter(first_port, data_path_port))?;
            let tap = Tap { place, workload, socket, links: ns.links().await? };
            // Discard the packets that arrived before the filter was attached: they may have filled the socket.
            tap.sightings(first_port, 0);
            taps.push(tap);
            if is_encrypted && place == Place::Host {
                tunnel = Some(TunnelTap::open(&ns, data_path_port).await?);
            }
        }
        Ok(Self { host, asked, first_port, data_path_port, taps, tunnel })
    }

    /// Waits for `ended`, and returns what was captured until then.
    pub(crate) async fn report(mut self, ended: impl Future<Output = ()>) -> pb::WitnessReply {
        let mut tunnel = self.tunnel.take();
        let watched = async {
            let Some(tap) = &mut tunnel else {
                ended.await;
                return None;
            };
            tap.watch(ended).await;
            timeout(COMPARE_TIMEOUT, tap.report(&self.host, &self.asked.peers)).await.ok().flatten()
        };
        let (mut reply, of_tunnel) = tokio::join!(self.inspect(), watched);
        reply.tunnel = of_tunnel;
        reply.sightings =
            self.taps.iter().flat_map(|tap| tap.sightings(self.first_port, self.data_path_port)).collect();
        // Closing a packet socket blocks for an RCU grace period, so another thread does it.
        drop(tokio::task::spawn_blocking(move || drop((self.taps, tunnel))));
        reply
    }

    async fn inspect(&self) -> pb::WitnessReply {
        let mut conditions = self.host.health_report().borrow().conditions.clone();
        // The health report may be some seconds old, so check again which containers are paused.
        conditions.retain(|it| !it.condition.is(Code::Paused));
        conditions.extend(self.asked.workloads.iter().filter_map(|id| paused(&self.host, workload(*id)?)));
        let symptoms = conditions.iter().map(Into::into).collect();
        let mut reply = pb::WitnessReply { symptoms, ..Default::default() };
        for id in &self.asked.workloads {
            let Ok(ns) = namespace(&self.host, workload(*id)) else {
                reply.absent.push(*id);
                continue;
            };
            for is_udp in [false, true] {
                let socket = |at: SocketAddr| pb::ListeningSocket {
                    workload: *id,
                    address: at.ip().to_string(),
                    port: at.port().into(),
                    is_udp,
                };
                reply
                    .sockets
                    .extend(listening(&ns, is_udp).await.unwrap_or_default().into_iter().take(MAX).map(socket));
            }
        }
        let network = NetworkId(self.asked.networks.first().copied().unwrap_or(0));
        reply.vteps = self.vteps(network).await.unwrap_or_default();
        let tables = self.host.kernel().foreign_rules().await.unwrap_or_default();
        let sees_others =
            |table: &Ruleset| table.chains.values().any(|it| it.hook.is_some_and(|hook| hook != Hook::Output));
        reply.tables = tables.into_iter().filter(sees_others).map(|table| table.name).collect();
        if let Ok(Some(Ok(checked))) = timeout(COMPARE_TIMEOUT, self.host.checks().ask_with_firewall(network)).await {
            (reply.is_compared, reply.generation) = (true, checked.generation.0);
            (reply.differences, reply.firewall) = (checked.differences, checked.firewall.unwrap_or_default());
        }
        reply
    }

    async fn vteps(&self, network: NetworkId) -> Option<BTreeMap<String, String>> {
        let sandbox = Ns::Sandbox(network);
        self.asked.addresses.first()?;
        let world = self.host.kernel().observe(&[sandbox].into()).await.ok()?;
        let link = world.namespaces.get(&sandbox)?.links.get(&names::vxlan())?;
        let vtep = |address: &String| {
            let ip: std::net::IpAddr = address.parse().ok()?;
            let mac = link.neighbours.iter().find(|neighbour| neighbour.ip == ip)?.mac;
            Some((address.clone(), link.fdb.iter().find(|entry| entry.mac == mac)?.dst.to_string()))
        };
        Some(self.asked.addresses.iter().filter_map(vtep).collect())
    }
}

impl Tap {
    /// Reads all packets that wait in the socket. Equal sightings are reported once.
    fn sightings(&self, first_port: u16, vxlan_port: u16) -> Vec<pb::Sighting> {
        let (mut found, mut buffer) = (Vec::new(), [0; packet::CAPTURED_BYTES]);
        for _ in 0..MAX {
            let Ok((length, Some(at))) = recvfrom::<LinkAddr>(self.socket.as_raw_fd(), &mut buffer) else { break };
            let Some(traced) = packet::traced(&buffer[..length.min(buffer.len())], first_port, vxlan_port) else {
                continue;
            };
            let link =
                u32::try_from(at.ifindex()).ok().and_then(|index| self.links.get(&index)).cloned().unwrap_or_default();
            let sighting = pb::Sighting {
                place: self.place.into(),
                workload: self.workload,
                is_shoals_link: link.parse().is_ok_and(|link| names::is_ours(&link) || link == names::default_bridge()),
                link,
                port: traced.port.into(),
                is_answer: traced.is_answer,
                is_outgoing: at.pkttype() == OUTGOING,
                is_encapsulated: traced.is_encapsulated,
                to: traced.to.to_string(),
            };
            if at.pkttype() == FOR_ANOTHER && self.place != Place::Sandbox && !sighting.is_shoals_link {
                continue;
            }
            if !found.contains(&sighting) {
                found.push(sighting);
            }
        }
        found
    }
}
