//! The other ends of a tunnel, and the state of the protocol with each.

use boringtun::{
    noise::Tunn,
    x25519::{self, StaticSecret},
};
use parking_lot::{Mutex, MutexGuard};
use shoal_common::tunnel::PublicKey;
use std::{
    collections::{BTreeSet, HashMap},
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use crate::{KEEPALIVE_SECONDS, SESSION_SECONDS};

pub(crate) struct Peer {
    key: PublicKey,
    /// The upper 24 bits of the index by which this peer names its sessions with us.
    index: u32,
    state: Mutex<State>,
}

pub(crate) struct State {
    pub(crate) tunn: Tunn,
    pub(crate) ip: IpAddr,
    pub(crate) at: SocketAddr,
    /// Whether no handshake was attempted yet.
    pub(crate) is_new: bool,
}

impl Peer {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

#[derive(Default)]
pub(crate) struct Peers {
    by_key: HashMap<PublicKey, Arc<Peer>>,
    by_ip: HashMap<IpAddr, Arc<Peer>>,
    by_index: HashMap<u32, Arc<Peer>>,
}

impl Peers {
    pub(crate) fn with_key(&self, key: PublicKey) -> Option<Arc<Peer>> {
        self.by_key.get(&key).cloned()
    }

    pub(crate) fn with_ip(&self, ip: IpAddr) -> Option<Arc<Peer>> {
        self.by_ip.get(&ip).cloned()
    }

    /// The peer that was given this index in a handshake.
    pub(crate) fn with_session(&self, index: u32) -> Option<Arc<Peer>> {
        self.by_index.get(&(index >> 8)).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Peer>> {
        self.by_key.values().cloned().collect()
    }

    pub(crate) fn remove(&mut self, key: PublicKey) {
        if let Some(peer) = self.by_key.remove(&key) {
            self.by_index.remove(&peer.index);
            self.forget_ip(&peer);
        }
    }

    fn forget_ip(&mut self, peer: &Arc<Peer>) {
        let ip = peer.state().ip;
        if self.by_ip.get(&ip).is_some_and(|has| Arc::ptr_eq(has, peer)) {
            self.by_ip.remove(&ip);
        }
    }

    /// Adds a peer, or changes the addresses of an existing one. Its sessions stay.
    pub(crate) fn set(&mut self, new: &shoal_plan::Peer, secret: &StaticSecret) {
        let peer = match self.by_key.get(&new.key).cloned() {
            Some(peer) => {
                self.forget_ip(&peer);
                let mut state = peer.state();
                (state.ip, state.at) = (new.ip, new.at);
                drop(state);
                peer
            }
            None => self.add(new, secret),
        };
        self.by_ip.insert(new.ip, peer);
    }

    fn add(&mut self, new: &shoal_plan::Peer, secret: &StaticSecret) -> Arc<Peer> {
        let mut index = rand::random::<u32>() >> 8;
        while self.by_index.contains_key(&index) {
            index = rand::random::<u32>() >> 8;
        }
        let key = x25519::PublicKey::from(new.key.0);
        let tunn = Tunn::new(secret.clone(), key, None, Some(KEEPALIVE_SECONDS), index, None);
        let state = Mutex::new(State { tunn, ip: new.ip, at: new.at, is_new: true });
        let peer = Arc::new(Peer { key: new.key, index, state });
        self.by_key.insert(new.key, peer.clone());
        self.by_index.insert(index, peer.clone());
        peer
    }

    /// The peers as they are, and the keys of those with a valid session.
    pub(crate) fn seen(&self) -> (Vec<shoal_plan::Peer>, BTreeSet<PublicKey>) {
        let (mut peers, mut answering) = (Vec::new(), BTreeSet::new());
        for peer in self.by_key.values() {
            let state = peer.state();
            peers.push(shoal_plan::Peer { key: peer.key, ip: state.ip, at: state.at });
            let is_valid = |since: Duration| since.as_secs() < SESSION_SECONDS;
            if state.tunn.time_since_last_handshake().is_some_and(is_valid) {
                answering.insert(peer.key);
            }
        }
        (peers, answering)
    }
}
