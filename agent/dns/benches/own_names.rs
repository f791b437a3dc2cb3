//! How many queries per second a host's resolver answers to 16 containers, over loopback: `cargo bench -p shoal-dns`.
//! One container alone may ask no more than 20,000 (`share.rs`).
//!
//! Measures a name with one VIP, a service of 60 addresses, and a forwarded name; then, without sockets, the cost of
//! one answer and of one zone. The clients run on the same machine, as they did when Docker's resolver was measured (69
//! k, 14 k and 20 k queries per second on two cores).

#![allow(clippy::unwrap_used, clippy::print_stdout)]

use hickory_proto::{
    op::{Edns, Message, MessageType, OpCode, Query},
    rr::{Name, RecordType},
};
use shoal_common::{
    NetworkId, NodeId, ServiceId, WorkloadId,
    assignment::{Assignment, EndpointAssignment, NetworkAssignment, NetworkKind, ServiceAssignment},
    net::MacAddr,
    service::EndpointMode,
    task::Endpoint,
};
use shoal_dns::{Asker, OwnWay, Resolver, Scope, Servers, Transport, Zone, answer};
use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::watch;

/// The number of containers, each of which has one client.
const CONTAINERS: usize = 16;
/// Queries that one client has in flight.
const WINDOW: usize = 2;
const SPELL: Duration = Duration::from_secs(2);
const BLUE: NetworkId = NetworkId(1);

fn host(services: u32, tasks: u32) -> Assignment {
    let mut a = Assignment::default();
    let network = NetworkAssignment {
        name: "blue".parse().unwrap(),
        kind: NetworkKind::Overlay { vni: 4097.try_into().unwrap(), encrypted: false },
        subnets: vec![],
        internal: false,
        mtu: None,
        underlay: None,
        policy: Default::default(),
        ipv6_is_outgoing: false,
        hosts: Default::default(),
        named_by: None,
        is_growing: false,
    };
    a.networks.insert(BLUE, network);
    for s in 0..services {
        let mode = if s == 0 { EndpointMode::DnsRr } else { EndpointMode::Vip };
        let service = ServiceAssignment {
            is_removed: false,
            resolves_to_self: false,
            owner: None,
            name: format!("svc{s}").parse().unwrap(),
            aliases: vec![],
            mode,
            vip4: (s != 0).then(|| Ipv4Addr::from(0x0a01_0000 + s)),
            vip6: None,
            ports: vec![],
            allowed: Default::default(),
        };
        a.services.insert((BLUE, ServiceId(s.into())), service);
        for t in 0..tasks {
            let n = s * tasks + t;
            let v4 = Ipv4Addr::from(0x0a02_0000 + n);
            let endpoint = EndpointAssignment {
                may_filter: false,
                owner: None,
                endpoint: Endpoint { network: BLUE, link: 0, mac: MacAddr::of_v4(v4), v4: Some(v4), v6: None },
                node: NodeId(1),
                vtep: [192, 0, 2, 1].into(),
                service: Some(ServiceId(s.into())),
                task_name: format!("svc{s}.{}", t + 1),
                aliases: vec![],
                serving: true,
                early: false,
                keeps_name: false,
                tunnel: None,
                is_host: false,
            };
            a.endpoints.entry(BLUE).or_default().insert(WorkloadId(n.into()), Arc::new(endpoint));
        }
    }
    a
}

fn query(name: &str) -> Vec<u8> {
    let mut message = Message::new(1, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
    message.set_edns(Edns::new());
    message.edns.as_mut().unwrap().set_max_payload(1232);
    message.to_vec().unwrap()
}

/// Answers per second, over all clients.
fn rate(servers: &[SocketAddr], query: &[u8]) -> f64 {
    let begun = Instant::now();
    let clients: Vec<_> = servers
        .iter()
        .map(|server| {
            let (server, query) = (*server, query.to_vec());
            std::thread::spawn(move || {
                let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
                socket.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
                socket.connect(server).unwrap();
                let (mut answered, mut lost, mut buffer) = (0u64, 0u64, [0; 2048]);
                for _ in 0..WINDOW {
                    socket.send(&query).unwrap();
                }
                while begun.elapsed() < SPELL {
                    match socket.recv(&mut buffer) {
                        Ok(_) => answered += 1,
                        Err(_) => lost += 1,
                    }
                    socket.send(&query).unwrap();
                }
                assert_eq!(lost, 0, "an answer is missing");
                assert!(buffer[3] & 0x0f == 0, "the answer is an error");
                answered
            })
        })
        .collect();
    let answered: u64 = clients.into_iter().map(|c| c.join().unwrap()).sum();
    answered as f64 / begun.elapsed().as_secs_f64()
}

/// An upstream server that answers every query with an empty response.
fn outside() -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap();
    std::thread::spawn(move || {
        let mut buffer = [0; 2048];
        while let Ok((length, from)) = socket.recv_from(&mut buffer) {
            buffer[2] |= 0x80;
            socket.send_to(&buffer[..length], from).unwrap();
        }
    });
    address
}

fn main() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let zone = Arc::new(Zone::of(&host(100, 60)));
    let scope = Arc::new(Scope { task: None, networks: vec![BLUE], servers: vec![], only_ours: false });
    let (_zones, zones) = watch::channel(Arc::clone(&zone));
    let (_servers, servers) = watch::channel(vec![outside()]);
    let shutdown = tokio_util::sync::CancellationToken::new();
    let _inside = runtime.enter();
    let resolver = Resolver::new();
    let container = |_| {
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = udp.local_addr().unwrap();
        let listener = TcpListener::bind(address).unwrap();
        let servers = Servers { addresses: servers.clone(), way: Arc::new(OwnWay) };
        let asker = watch::Sender::new(Arc::new(Asker { scope: Scope::clone(&scope), servers })).subscribe();
        resolver.serve(udp, listener, asker, zones.clone(), shutdown.clone()).unwrap();
        address
    };
    let addresses: Vec<SocketAddr> = (0..CONTAINERS).map(container).collect();
    for (what, name) in [("one VIP", "svc7."), ("60 addresses", "svc0."), ("forwarded", "example.com.")] {
        println!("{what:>14}: {:>9.0} questions/s", rate(&addresses, &query(name)));
    }
    for (what, name) in [("one VIP", "svc7."), ("60 addresses", "svc0.")] {
        let (query, begun, rounds) = (query(name), Instant::now(), 100_000u32);
        for seed in 0..rounds {
            std::hint::black_box(answer(&query, Transport::Udp, &scope, &zone, seed.into()));
        }
        println!(
            "{what:>14}: {:>9} ns for an answer, without sockets",
            begun.elapsed().as_nanos() / u128::from(rounds)
        );
    }
    for tasks in [10, 100] {
        let host = host(100, tasks);
        let begun = Instant::now();
        std::hint::black_box(Zone::of(&host));
        println!("{:>8} tasks: {:>9} µs for a zone", 100 * tasks, begun.elapsed().as_micros());
    }
    shutdown.cancel();
}
