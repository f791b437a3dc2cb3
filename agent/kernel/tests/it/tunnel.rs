//! An encrypted cluster: VXLAN inside WireGuard, whichever implementation this kernel has.

use crate::fixture::{
    Host,
    cluster::{BLUE, facts, task, v4, v6, wanted},
    encrypted::{DATA_PATH_PORT, MTU, converge, in_clear, key, meet, take_over_port, tunnel, world},
    eventually, new_key,
    traffic::{ask_at_length, call, echo, echo_datagrams, hold, lives},
};
use nix::{
    sys::{
        signal::{Signal, kill},
        socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, socket},
    },
    unistd::Pid,
};
use shoal_common::tunnel::PublicKey;
use shoal_plan::{Ns, Op, Peer, World, names, plan};
use std::{
    fs,
    io::{Read as _, Write as _},
    net::IpAddr,
    os::fd::{AsRawFd, OwnedFd},
    path::Path,
    process::Command,
    thread,
};

/// The key of no host.
const STRANGER: PublicKey = PublicKey([100; 32]);
const PORT: u16 = 80;

fn reaches(host: &Host) -> bool {
    call(host, task(11), (v4(21), PORT)).is_ok_and(|(_, seen)| seen == v4(11))
}

/// The processes of this host's WireGuard links. None if its kernel has WireGuard.
fn processes(host: &Host) -> Vec<i32> {
    let dir = host.run_dir().join("tunnel").display().to_string();
    let is_its = |pid: &i32| {
        let words = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&words).contains(&dir)
    };
    let all = fs::read_dir("/proc").unwrap().filter_map(|entry| entry.unwrap().file_name().to_str()?.parse().ok());
    all.filter(is_its).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn containers_meet_through_the_tunnel_and_only_while_both_hosts_know_each_other() {
    let [a, b] = Host::pair();
    meet([&a, &b]).await;
    echo(&b, task(21), (v4(21), PORT));
    echo(&b, task(21), (v6(21), PORT));
    assert!(reaches(&a));
    assert_eq!(call(&a, task(11), (v6(21), PORT)).unwrap().1, IpAddr::from(v6(11)));
    // The longest packet, and one that is split.
    echo_datagrams(&b, task(21), (v4(21), PORT));
    for bytes in [MTU[1] - 28, 4000] {
        ask_at_length(&a, task(11), (v4(21), PORT), bytes as usize).unwrap();
    }
    // A new daemon sees the same, and has nothing to do.
    let world_a = world(1, key(&b).await);
    let again = a.reopened().observe(&world_a.namespaces.keys().copied().collect()).await.unwrap();
    assert_eq!(plan(&world_a, &again, &again.namespaces.keys().copied().collect()), []);
    converge(&a, &world(1, STRANGER)).await;
    assert!(!reaches(&a));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_arrives_whole_and_crosses_a_tun_link_in_large_packets() {
    let [a, b] = Host::pair();
    meet([&a, &b]).await;
    let data = Vec::from_iter((0..2_000_000).map(|n| (n % 251) as u8));
    for server in [IpAddr::from(v4(21)), v6(21).into()] {
        echo(&b, task(21), (server, PORT));
        let (stream, mut echoed) = (hold(&a, task(11), (server, PORT)).unwrap().0, vec![0; data.len()]);
        thread::scope(|scope| {
            scope.spawn(|| (&stream).write_all(&data).unwrap());
            (&stream).read_exact(&mut echoed).unwrap();
        });
        assert!(echoed == data);
    }
    for (host, end) in [(&a, 11), (&b, 21)] {
        let counters = host.run(task(end), "nstat -asz TcpInCsumErrors");
        assert_eq!(counters.split_whitespace().nth(2), Some("0"), "{counters}");
    }
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let has_offloads = release.split(['.', '-']).map_while(|it| it.parse::<u32>().ok()).ge([6, 17]);
    if has_offloads && !processes(&a).is_empty() {
        let links = a.run(Ns::Tunnel, "grep wg0 /proc/net/dev");
        let numbers = Vec::from_iter(links.split([' ', ':']).flat_map(str::parse::<u32>));
        assert!([0, 8].iter().all(|at| numbers[*at] / numbers[at + 1] > MTU[0]), "{links}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tunnel_whose_process_ended_is_replaced_and_keeps_its_key() {
    let [a, b] = Host::pair();
    meet([&a, &b]).await;
    echo(&b, task(21), (v4(21), PORT));
    let old = key(&a).await;
    let mut changes = a.kernel.changes();
    changes.next().await;
    match processes(&a)[..] {
        [pid] => kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap(),
        [] => drop(a.run(Ns::Tunnel, "ip link del wg0")),
        ref several => panic!("{several:?}"),
    }
    while !changes.next().await.contains(&Ns::Tunnel) {}
    eventually("the link is gone", async || tunnel(&a).await.is_none()).await;
    take_over_port(&a, &world(1, b.key.public())).await;
    // The other host has changed nothing.
    assert!(reaches(&a) && key(&a).await == old);
    assert!(processes(&a).len() <= 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_with_another_key_is_replaced() {
    let [mut a, b] = Host::pair();
    meet([&a, &b]).await;
    echo(&b, task(21), (v4(21), PORT));
    a.key = new_key();
    a.kernel.use_key(a.key.clone());
    take_over_port(&a, &world(1, b.key.public())).await;
    assert_eq!(key(&a).await, a.key.public());
    meet([&a, &b]).await;
    assert!(reaches(&a) && processes(&a).len() <= 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_tunnel_and_plain_vxlan_take_the_port_from_each_other_and_a_connection_stays() {
    let [a, b] = Host::pair();
    let plain = [1, 2].map(|node| wanted(&in_clear(node)));
    converge(&a, &plain[0]).await;
    converge(&b, &plain[1]).await;
    echo(&b, task(21), (v4(21), PORT));
    let (mut stream, _, _) = hold(&a, task(11), (v4(21), PORT)).unwrap();
    let encrypted = [world(1, b.key.public()), world(2, a.key.public())];
    for (worlds, is_encrypted) in [(encrypted, true), (plain, false)] {
        take_over_port(&a, &worlds[0]).await;
        take_over_port(&b, &worlds[1]).await;
        let mut capture = Capture::on(&a);
        lives(&mut stream).unwrap();
        let (vxlan, wireguard) = capture.count(DATA_PATH_PORT);
        assert_eq!((vxlan == 0, wireguard > 0), (is_encrypted, is_encrypted));
    }
}

/// Where the kernel has WireGuard, its link talks to our process here.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_implementations_understand_each_other() {
    let [a, b] = Host::pair();
    b.kernel.apply(&Op::AddNetns { ns: Ns::Tunnel }).await.unwrap();
    let (socket, program) = (b.run_dir().join("tunnel").join(names::tunnel().as_str()), Host::program());
    let (runtime, own) = (tokio::runtime::Handle::current(), b.key.clone());
    let start = move || {
        let _context = runtime.enter();
        let mtu = MTU[0].try_into().unwrap();
        shoal_tunnel::start(&program, &socket, &"made0".parse().unwrap(), DATA_PATH_PORT, mtu, &own).unwrap();
    };
    b.inside(Ns::Host, start).join().unwrap();
    // `ip` is a child process, which finds the file by the ID of this process.
    let tunnel = format!("/proc/{}/root{}", std::process::id(), b.kernel.netns_path(Ns::Tunnel).display());
    b.run(Ns::Host, &format!("ip link set made0 mtu {} name {} netns {tunnel}", MTU[0], names::tunnel()));
    meet([&a, &b]).await;
    assert_eq!(processes(&b).len(), 1);
    echo(&b, task(21), (v4(21), PORT));
    assert!(reaches(&a));
}

/// Only the tunnel of the first host, with these peers.
fn with_peers(peers: impl IntoIterator<Item = Peer>) -> World {
    let mut world = world(1, STRANGER).restrict(&[Ns::Tunnel].into());
    let link = world.namespaces.get_mut(&Ns::Tunnel).unwrap().links.get_mut(&names::tunnel()).unwrap();
    link.peers = peers.into_iter().collect();
    world
}

/// A quiet peer. Whatever is sent to it goes to the second host.
fn idle(nth: u16) -> Peer {
    let [high, low] = nth.to_be_bytes();
    let (mut key, v6) = ([7; 32], format!("2001:db8::{nth:x}").parse::<IpAddr>().unwrap());
    key[..2].copy_from_slice(&[high, low]);
    let ip = if nth.is_multiple_of(2) { v6 } else { [198, 18, high, low].into() };
    Peer { key: PublicKey(key), ip, at: (facts(2).vtep, DATA_PATH_PORT).into(), is_quiet: true }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_peers_than_fit_into_a_message_are_added_and_removed() {
    let a = Host::new();
    for count in [0, 450, 0] {
        let at_own_address = |peer: Peer| Peer { at: (peer.ip, DATA_PATH_PORT).into(), ..peer };
        converge(&a, &with_peers((0..count).map(idle).map(at_own_address))).await;
        assert_eq!(tunnel(&a).await.unwrap().peers.len(), usize::from(count));
    }
}

/// Debian's kernel ends its first message in the middle of the 172nd.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_the_kernel_reports_in_two_parts_is_one_peer() {
    let a = Host::new();
    let peers = Vec::from_iter((0..172).map(|nth| idle(2 * nth + 1)));
    converge(&a, &with_peers(peers.clone())).await;
    let seen = tunnel(&a).await.unwrap().peers;
    assert!(seen.len() == peers.len() && peers.iter().all(|peer| seen.contains(peer)), "{} peers", seen.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_with_5000_quiet_peers_sends_them_no_packet() {
    const PEERS: u16 = 5_000;
    let [a, _b] = Host::pair();
    let mut capture = Capture::on(&a);
    converge(&a, &with_peers((0..PEERS).map(idle))).await;
    // A peer with keepalives comes last. When its first packet has left, those to the others have had their turn.
    let last = Peer { at: (facts(2).vtep, DATA_PATH_PORT + 1).into(), is_quiet: false, ..idle(PEERS) };
    converge(&a, &with_peers((0..PEERS).map(idle).chain([last]))).await;
    eventually("a packet leaves", async || capture.count(last.at.port()).1 + capture.count(DATA_PATH_PORT).1 > 0).await;
    assert_eq!(capture.count(DATA_PATH_PORT), (0, 0));
}

/// Runs the tests of this file in a virtual machine.
#[test]
#[ignore = "it needs an emulator, and both processors for half a minute"]
#[allow(clippy::disallowed_methods, reason = "a test runs programs")]
fn debians_kernel_has_wireguard_and_passes_too() {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut machine = Command::new(here.join("../../tests/scripts/vm.sh"));
    machine.arg(here.join("tests/vm/tunnel.sh")).arg(std::env::current_exe().unwrap()).arg(Host::program());
    let ended = machine.output().unwrap();
    let said = String::from_utf8_lossy(&ended.stdout) + String::from_utf8_lossy(&ended.stderr);
    eprintln!("{said}");
    assert!(ended.status.success() && said.contains("test result: ok"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_tunnel_leaves_no_process_and_no_namespace() {
    let a = Host::new();
    a.run(Ns::Host, "ip link add wire0 type veth peer name wire1 && ip addr add 192.0.2.1/24 dev wire0");
    converge(&a, &world(1, STRANGER)).await;
    // The kernel deletes this link when it destroys the namespace that has its other end.
    let path = format!("/proc/{}/root{}", std::process::id(), a.kernel.netns_path(Ns::Tunnel).display());
    a.run(Ns::Host, &format!("ip link add witness0 type veth peer name witness1 netns {path}"));
    a.kernel.apply(&Op::DelNetns { ns: Ns::Tunnel }).await.unwrap();
    eventually("the process has ended", async || processes(&a).is_empty()).await;
    eventually("the namespace is gone", async || !a.attempt(Ns::Host, "ip link show witness0").status.success()).await;
    eventually("the socket is gone", async || fs::read_dir(a.run_dir().join("tunnel")).unwrap().next().is_none()).await;
    // Its port is free again.
    converge(&a, &world(1, STRANGER)).await;
}

/// The UDP packets on a host's links.
struct Capture {
    socket: OwnedFd,
    /// The destination port and the first byte of each.
    seen: Vec<(u16, u8)>,
}

impl Capture {
    fn on(host: &Host) -> Self {
        let open = || socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_NONBLOCK, SockProtocol::EthAll);
        Self { socket: host.inside(Ns::Host, open).join().unwrap().unwrap(), seen: Vec::new() }
    }

    /// How many have gone to this port so far: in clear, and as WireGuard. The socket holds about 100 between two calls.
    fn count(&mut self, port: u16) -> (usize, usize) {
        let mut frame = [0; 64];
        while let Ok(length) = recv(self.socket.as_raw_fd(), &mut frame, MsgFlags::empty()) {
            // Ethernet, IPv4 without options, UDP.
            if length > 42 && frame[12..15] == [8, 0, 0x45] && frame[23] == 17 {
                self.seen.push((u16::from_be_bytes([frame[36], frame[37]]), frame[42]));
            }
        }
        let all = || self.seen.iter().filter(|(to, _)| *to == port);
        // WireGuard begins with the type of its message, and VXLAN with 8.
        let encrypted = all().filter(|(_, first)| (1..=4).contains(first)).count();
        (all().count() - encrypted, encrypted)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_leaves_in_clear_whatever_is_missing() {
    let [a, b] = Host::pair();
    meet([&a, &b]).await;
    echo(&b, task(21), (v4(21), PORT));
    let mut capture = Capture::on(&a);
    let (mut stream, _, _) = hold(&a, task(11), (v4(21), PORT)).unwrap();
    for ns in [Ns::Host, Ns::Tunnel, Ns::Sandbox(BLUE)] {
        a.run(ns, "nft flush ruleset");
        lives(&mut stream).unwrap();
    }
    assert!(capture.count(DATA_PATH_PORT).1 > 0);
    a.run(Ns::Tunnel, "ip route flush table main");
    assert!(lives(&mut stream).is_err() && !reaches(&a));
    a.run(Ns::Tunnel, "ip link del wg0");
    assert!(!reaches(&a));
    assert_eq!(capture.count(DATA_PATH_PORT).0, 0);
}
