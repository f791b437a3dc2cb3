//! Only the kernels of hosts on an overlay network can send packets into it.

use crate::fixture::{
    Host,
    cluster::{BLUE, BRIDGE, CLIENT, Cluster, DB, RED, SEALED, converge, task, v4},
    traffic::{call, echo},
};
use nix::unistd::{Uid, setfsuid};
use shoal_common::{MacAddr, NetworkId, Vni};
use shoal_plan::Ns;
use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket},
    time::Duration,
};

const VXLAN: u16 = 4789;
const A: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const B: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
/// The port at which a task listens for forged packets.
const PORT: u16 = 7777;
/// How long to wait for a datagram.
const TIMEOUT: Duration = Duration::from_millis(500);
const NOBODY: Uid = Uid::from_raw(65534);

/// 11 (blue) and 14 (red) on host a, 21 (blue) on host b, and a container on a's default bridge.
fn cluster() -> Cluster {
    Cluster::default().with(11, 1, CLIENT, &[BLUE]).with(14, 1, DB, &[RED]).with(21, 2, CLIENT, &[BLUE]).run(
        31,
        1,
        &[BRIDGE],
    )
}

fn vni(network: NetworkId) -> Vni {
    Vni::try_from(4096 + u32::try_from(network.0).unwrap()).unwrap()
}

/// A VXLAN header (RFC 7348 §5) and a frame with a UDP packet to that task, which claims to come from another task of
/// its network.
fn forged(network: NetworkId, to: u16) -> Vec<u8> {
    let (from_ip, to_ip) = (v4(21), v4(to));
    let payload = b"forged";
    let udp_length = u16::try_from(8 + payload.len()).unwrap();
    let vni = (vni(network).get() << 8).to_be_bytes();
    let mut ip = [
        &[0x45, 0][..],
        &(20 + udp_length).to_be_bytes(),
        &[0, 1, 0, 0, 64, 17, 0, 0],
        &from_ip.octets(),
        &to_ip.octets(),
    ]
    .concat();
    let sum: u32 = ip.chunks(2).map(|pair| u32::from(u16::from_be_bytes([pair[0], pair[1]]))).sum();
    let sum = !u16::try_from((sum & 0xffff) + (sum >> 16)).unwrap();
    ip[10..12].copy_from_slice(&sum.to_be_bytes());
    // Without a checksum, as IPv4 permits.
    let udp = [&PORT.to_be_bytes()[..], &PORT.to_be_bytes(), &udp_length.to_be_bytes(), &[0, 0]].concat();
    let ethernet = [&MacAddr::of_v4(to_ip).0[..], &MacAddr::of_v4(from_ip).0, &[8, 0]].concat();
    [&[8, 0, 0, 0][..], &vni, &ethernet, &ip, &udp, payload].concat()
}

fn listening(host: &Host, last: u16) -> UdpSocket {
    let socket = host.inside(task(last), || UdpSocket::bind(("0.0.0.0", PORT)).unwrap()).join().unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket
}

fn comes(socket: &UdpSocket) -> bool {
    socket.recv(&mut [0; 64]).is_ok()
}

/// Sends from a socket in that namespace, as the user nobody. An error is as good as a dropped packet.
fn send(host: &Host, ns: Ns, to: Ipv4Addr, what: Vec<u8>) -> io::Result<usize> {
    let send = move || {
        // Sets the owner of new sockets, for this thread only.
        setfsuid(NOBODY);
        UdpSocket::bind("0.0.0.0:0")?.send_to(&what, SocketAddr::from((to, VXLAN)))
    };
    host.inside(ns, send).join().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_container_and_no_process_of_a_host_writes_into_an_overlay() {
    let [a, b] = Host::pair();
    converge(&a, &cluster().assignment(1)).await;
    converge(&b, &cluster().assignment(2)).await;
    // What the kernel encapsulates passes.
    echo(&b, task(21), (v4(21), 80));
    assert_eq!(call(&a, task(11), (v4(21), 80)).unwrap(), (v4(21).into(), IpAddr::from(v4(11))));
    let (here, there) = (listening(&a, 11), listening(&b, 21));
    for (what, from, ns, to, heard) in [
        ("a container on a bridge, to another host", &a, task(31), B, &there),
        ("a container on an overlay, to another host", &a, task(11), B, &there),
        ("a container on a bridge, to its own host", &a, task(31), A, &here),
        ("a process, to another host", &a, Ns::Host, B, &there),
        ("a process of another host", &b, Ns::Host, A, &here),
        ("a process, to its own host", &a, Ns::Host, A, &here),
        ("a process, to its own host by loopback", &a, Ns::Host, Ipv4Addr::LOCALHOST, &here),
    ] {
        let last = if to == B { 21 } else { 11 };
        let _ = send(from, ns, to, forged(BLUE, last));
        assert!(!comes(heard), "{what}");
    }
    let dropped = a.run(Ns::Host, "nft list table inet shoal | grep 'udp dport 4789' | grep -v 'packets 0'");
    assert!(dropped.lines().count() >= 3, "counted: {dropped}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_can_write_only_into_overlays_that_it_is_on() {
    let [a, b] = Host::pair();
    converge(&a, &cluster().assignment(1)).await;
    // Host b is hostile. Its packets are accepted for blue, where it has a task, but not for red.
    let (blue, red) = (listening(&a, 11), listening(&a, 14));
    let hostile = |network, last| send(&b, Ns::Host, A, forged(network, last)).unwrap();
    hostile(RED, 14);
    assert!(!comes(&red));
    hostile(BLUE, 11);
    assert!(comes(&blue), "a host of the network is dropped");
    // Once it has no task on blue, they are dropped there too.
    let mut without = cluster();
    without.members.remove(&21);
    converge(&a, &without.assignment(1)).await;
    hostile(BLUE, 11);
    assert!(!comes(&blue));
}

/// The socket of an encrypted overlay is in a namespace that clear packets do not reach. So no rule is needed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_clear_packet_gets_into_an_encrypted_overlay_even_without_any_rule() {
    let [a, b] = Host::pair();
    let cluster = cluster().with(15, 1, DB, &[SEALED]).with(22, 2, DB, &[SEALED]);
    converge(&a, &cluster.assignment(1)).await;
    let (blue, sealed) = (listening(&a, 11), listening(&a, 15));
    for rules in ["with", "without"] {
        for (from, user) in [(&b, "another host"), (&a, "a user of this host")] {
            let _ = send(from, Ns::Host, A, forged(SEALED, 15));
            assert!(!comes(&sealed), "from {user}, {rules} rules");
        }
        a.run(Ns::Host, "nft flush ruleset");
    }
    // The packet is right: the same one gets into an overlay that is not encrypted.
    send(&b, Ns::Host, A, forged(BLUE, 11)).unwrap();
    assert!(comes(&blue));
}
