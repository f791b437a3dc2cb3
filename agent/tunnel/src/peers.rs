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
    state: Mutex<State>,
}

pub(crate) struct State {
    key: PublicKey,
    /// The upper 24 bits of the index by which this peer names its sessions with us.
    index: u32,
    /// `None` until the first packet. It takes two multiplications on the curve to make, and its timers need ticks.
    tunn: Option<Box<Tunn>>,
    pub(crate) ip: IpAddr,
    pub(crate) at: SocketAddr,
    pub(crate) is_quiet: bool,
}

impl State {
    pub(crate) fn is_unused(&self) -> bool {
        self.tunn.is_none()
    }

    /// The next packet starts afresh. That also reads the clock again, whose time the peer compares with that of earlier handshakes.
    pub(crate) fn reset(&mut self) {
        self.tunn = None;
    }

    pub(crate) fn tunn(&mut self, secret: &StaticSecret) -> &mut Tunn {
        let (key, keepalive) = (x25519::PublicKey::from(self.key.0), (!self.is_quiet).then_some(KEEPALIVE_SECONDS));
        let index = self.index;
        self.tunn.get_or_insert_with(|| Box::new(Tunn::new(secret.clone(), key, None, keepalive, index, None)))
    }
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

    /// The peers that may have a packet due.
    pub(crate) fn awake(&self) -> Vec<Arc<Peer>> {
        let is_awake = |peer: &&Arc<Peer>| {
            let state = peer.state();
            !state.is_quiet || !state.is_unused()
        };
        self.by_key.values().filter(is_awake).cloned().collect()
    }

    pub(crate) fn remove(&mut self, key: PublicKey) {
        if let Some(peer) = self.by_key.remove(&key) {
            self.by_index.remove(&peer.state().index);
            self.forget_ip(&peer);
        }
    }

    fn forget_ip(&mut self, peer: &Arc<Peer>) {
        let ip = peer.state().ip;
        if self.by_ip.get(&ip).is_some_and(|has| Arc::ptr_eq(has, peer)) {
            self.by_ip.remove(&ip);
        }
    }

    /// Adds a peer, or changes an existing one. Its sessions stay, unless its keepalives begin or end.
    pub(crate) fn set(&mut self, new: &shoal_plan::Peer) {
        let peer = match self.by_key.get(&new.key).cloned() {
            Some(peer) => {
                self.forget_ip(&peer);
                let mut state = peer.state();
                if state.is_quiet != new.is_quiet {
                    state.reset();
                }
                (state.ip, state.at, state.is_quiet) = (new.ip, new.at, new.is_quiet);
                drop(state);
                peer
            }
            None => self.add(new),
        };
        self.by_ip.insert(new.ip, peer);
    }

    fn add(&mut self, new: &shoal_plan::Peer) -> Arc<Peer> {
        let mut index = rand::random::<u32>() >> 8;
        while self.by_index.contains_key(&index) {
            index = rand::random::<u32>() >> 8;
        }
        let shoal_plan::Peer { key, ip, at, is_quiet } = *new;
        let peer = Arc::new(Peer { state: Mutex::new(State { key, index, tunn: None, ip, at, is_quiet }) });
        self.by_key.insert(new.key, peer.clone());
        self.by_index.insert(index, peer.clone());
        peer
    }

    /// The peers as they are, and the keys of those with a valid session.
    pub(crate) fn seen(&self) -> (Vec<shoal_plan::Peer>, BTreeSet<PublicKey>) {
        let (mut peers, mut answering) = (Vec::new(), BTreeSet::new());
        for peer in self.by_key.values() {
            let state = peer.state();
            peers.push(shoal_plan::Peer { key: state.key, ip: state.ip, at: state.at, is_quiet: state.is_quiet });
            let is_valid = |since: Duration| since.as_secs() < SESSION_SECONDS;
            if state.tunn.as_ref().and_then(|tunn| tunn.time_since_last_handshake()).is_some_and(is_valid) {
                answering.insert(state.key);
            }
        }
        (peers, answering)
    }
}
