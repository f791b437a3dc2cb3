//! An encrypted overlay: VXLAN inside WireGuard, whichever implementation this kernel has.

use crate::fixture::{
    Host,
    cluster::{BLUE, task, v4, v6},
    encrypted::{MTU, TURN, converge, key, meet, tunnel, world},
    eventually,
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
use shoal_plan::{Ns, Op, Peer, names, plan};
use std::{
    fs,
    net::IpAddr,
    os::fd::AsRawFd,
    path::Path,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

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
    let world_a = world(1, Some(key(&b).await));
    let again = a.reopened().observe(&world_a.namespaces.keys().copied().collect()).await.unwrap();
    assert_eq!(plan(&world_a, &again, &again.namespaces.keys().copied().collect()), []);
    converge(&a, &world(1, None)).await;
    assert!(!reaches(&a));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tunnel_whose_process_ended_is_replaced_and_has_a_new_key() {
    let [a, b] = Host::pair();
    meet([&a, &b]).await;
    echo(&b, task(21), (v4(21), PORT));
    let old = key(&a).await;
    let mut changes = a.kernel.changes();
    changes.next().await;
    match processes(&a)[..] {
        [pid] => kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap(),
        [] => drop(a.run(Ns::Tunnel, "ip link del wg1")),
        ref several => panic!("{several:?}"),
    }
    while !changes.next().await.contains(&Ns::Tunnel) {}
    eventually("the link is gone", async || tunnel(&a).await.is_none()).await;
    meet([&a, &b]).await;
    assert!(reaches(&a) && key(&a).await != old);
    assert!(processes(&a).len() <= 1);
}

/// Where the kernel has WireGuard, its link talks to our process here.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_implementations_understand_each_other() {
    let [a, b] = Host::pair();
    b.kernel.apply(&Op::AddNetns { ns: Ns::Tunnel }).await.unwrap();
    let (socket, program) = (b.run_dir().join("tunnel").join(names::tunnel(TURN).as_str()), Host::program());
    let runtime = tokio::runtime::Handle::current();
    let start = move || {
        let _context = runtime.enter();
        let mtu = MTU[0].try_into().unwrap();
        shoal_tunnel::start(&program, &socket, &"made0".parse().unwrap(), TURN.port(4789), mtu).unwrap();
    };
    b.inside(Ns::Host, start).join().unwrap();
    // `ip` is a child process, which finds the file by the ID of this process.
    let tunnel = format!("/proc/{}/root{}", std::process::id(), b.kernel.netns_path(Ns::Tunnel).display());
    b.run(Ns::Host, &format!("ip link set made0 mtu {} name {} netns {tunnel}", MTU[0], names::tunnel(TURN)));
    meet([&a, &b]).await;
    assert_eq!(processes(&b).len(), 1);
    echo(&b, task(21), (v4(21), PORT));
    assert!(reaches(&a));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_peers_than_fit_into_a_message_are_added_and_removed() {
    const PEERS: u16 = 450;
    let a = Host::new();
    let scope = [Ns::Tunnel].into();
    let empty = world(1, None).restrict(&scope);
    converge(&a, &empty).await;
    let mut many = empty.clone();
    let link = many.namespaces.get_mut(&Ns::Tunnel).unwrap().links.get_mut(&names::tunnel(TURN)).unwrap();
    link.peers = (0..PEERS)
        .map(|nth| {
            let [high, low] = nth.to_be_bytes();
            let (mut key, v6) = ([7; 32], format!("2001:db8::{nth:x}").parse::<IpAddr>().unwrap());
            key[..2].copy_from_slice(&[high, low]);
            let ip = if nth % 2 == 0 { v6 } else { [198, 51, high, low].into() };
            Peer { key: PublicKey(key), ip, at: (ip, 14_790).into() }
        })
        .collect();
    converge(&a, &many).await;
    assert_eq!(tunnel(&a).await.unwrap().peers.len(), usize::from(PEERS));
    converge(&a, &empty).await;
    assert_eq!(tunnel(&a).await.unwrap().peers.len(), 0);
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
    converge(&a, &world(1, None)).await;
    // The kernel deletes this link when it destroys the namespace that has its other end.
    let path = format!("/proc/{}/root{}", std::process::id(), a.kernel.netns_path(Ns::Tunnel).display());
    a.run(Ns::Host, &format!("ip link add witness0 type veth peer name witness1 netns {path}"));
    a.kernel.apply(&Op::DelNetns { ns: Ns::Tunnel }).await.unwrap();
    eventually("the process has ended", async || processes(&a).is_empty()).await;
    eventually("the namespace is gone", async || !a.attempt(Ns::Host, "ip link show witness0").status.success()).await;
    eventually("the socket is gone", async || fs::read_dir(a.run_dir().join("tunnel")).unwrap().next().is_none()).await;
    // Its port is free again.
    converge(&a, &world(1, None)).await;
}

/// Counts UDP packets on the host's links: VXLAN in clear, and WireGuard.
fn capture(host: &Host, ends: Arc<AtomicBool>) -> thread::JoinHandle<(usize, usize)> {
    let open = || socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_NONBLOCK, SockProtocol::EthAll).unwrap();
    let socket = host.inside(Ns::Host, open).join().unwrap();
    thread::spawn(move || {
        let (mut clear, mut encrypted, mut frame) = (0, 0, vec![0; 1 << 16]);
        loop {
            match recv(socket.as_raw_fd(), &mut frame, MsgFlags::empty()) {
                // Ethernet, IPv4 without options, UDP.
                Ok(length) if length > 42 && frame[12..15] == [8, 0, 0x45] && frame[23] == 17 => {
                    let port = u16::from_be_bytes([frame[36], frame[37]]);
                    clear += usize::from(port == 4789);
                    encrypted += usize::from(port == TURN.port(4789));
                }
                Ok(_) => {}
                Err(_) if ends.load(Ordering::Relaxed) => return (clear, encrypted),
                Err(_) => thread::yield_now(),
            }
        }
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_leaves_in_clear_whatever_is_missing() {
    let [a, b] = Host::pair();
    meet([&a, &b]).await;
    echo(&b, task(21), (v4(21), PORT));
    let ends = Arc::new(AtomicBool::new(false));
    let captured = capture(&a, ends.clone());
    let (mut stream, _, _) = hold(&a, task(11), (v4(21), PORT)).unwrap();
    for ns in [Ns::Host, Ns::Tunnel, Ns::Sandbox(BLUE)] {
        a.run(ns, "nft flush ruleset");
        lives(&mut stream).unwrap();
    }
    a.run(Ns::Tunnel, "ip route flush table main");
    assert!(lives(&mut stream).is_err() && !reaches(&a));
    a.run(Ns::Tunnel, "ip link del wg1");
    assert!(!reaches(&a));
    ends.store(true, Ordering::Relaxed);
    let (clear, encrypted) = captured.join().unwrap();
    assert!(clear == 0 && encrypted > 0, "{clear} in clear, {encrypted} encrypted");
}
