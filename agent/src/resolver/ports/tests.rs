use super::*;
use std::{net::Ipv6Addr, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

/// A server that sends its name to each client.
async fn server(name: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            client.write_all(name.as_bytes()).await.unwrap();
        }
    });
    at
}

async fn ask(at: SocketAddr) -> io::Result<String> {
    let mut answer = String::new();
    TcpStream::connect(at).await?.read_to_string(&mut answer).await?;
    Ok(answer)
}

fn free(transport: Protocol, ip: std::net::IpAddr) -> Listener {
    let at = match transport {
        Protocol::Udp => StdUdpSocket::bind((ip, 0)).unwrap().local_addr(),
        Protocol::Tcp | Protocol::Sctp => StdTcpListener::bind((ip, 0)).unwrap().local_addr(),
    };
    Listener { transport, at: at.unwrap() }
}

fn localhost() -> std::net::IpAddr {
    Ipv6Addr::LOCALHOST.into()
}

#[tokio::test]
async fn a_port_leads_to_its_latest_servers_and_is_closed_when_unwanted() {
    let ports = Ports::default();
    let listener = free(Protocol::Tcp, localhost());
    let (one, two) = (server("one").await, server("two").await);
    assert!(ports.listen_at([(listener, vec![one])].into()).await.is_empty());
    assert_eq!(ask(listener.at).await.unwrap(), "one");
    // No other program can take the port.
    assert_eq!(StdTcpListener::bind(listener.at).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    assert!(ports.listen_at([(listener, vec![two])].into()).await.is_empty());
    assert_eq!(ask(listener.at).await.unwrap(), "two");
    // Connections go to the servers in turn, and skip one that is gone.
    let gone = free(Protocol::Tcp, [127, 0, 0, 1].into()).at;
    assert!(ports.listen_at([(listener, vec![one, gone, two])].into()).await.is_empty());
    let mut met = Vec::new();
    for _ in 0..6 {
        met.push(ask(listener.at).await.unwrap());
    }
    assert!(met.contains(&"one".to_owned()) && met.contains(&"two".to_owned()), "{met:?}");
    assert!(ports.listen_at(BTreeMap::new()).await.is_empty());
    assert!(ports.is_empty().await);
    StdTcpListener::bind(listener.at).unwrap();
}

#[tokio::test]
async fn a_listener_that_has_ended_is_opened_again() {
    let ports = Ports::default();
    let listener = free(Protocol::Tcp, localhost());
    let there = server("there").await;
    assert!(ports.listen_at([(listener, vec![there])].into()).await.is_empty());
    // End the listener's task, as a panic would.
    {
        let mut open = ports.open.lock().await;
        let listening = &mut open.get_mut(&listener).unwrap().listening;
        listening.abort();
        assert!(listening.await.is_err());
    }
    assert_eq!(ask(listener.at).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
    assert!(ports.listen_at([(listener, vec![there])].into()).await.is_empty());
    assert_eq!(ask(listener.at).await.unwrap(), "there");
}

#[tokio::test]
async fn a_port_of_another_program_is_refused_and_the_program_is_named() {
    let ports = Ports::default();
    let theirs = StdTcpListener::bind((localhost(), 0)).unwrap();
    let at = theirs.local_addr().unwrap();
    let listener = Listener { transport: Protocol::Tcp, at };
    let closed = ports.listen_at([(listener, vec![at])].into()).await;
    let why = closed[&listener].to_string();
    let pid = std::process::id();
    assert!(why.contains(&format!("port {}/tcp of ::1", at.port())) && why.contains(&format!("(pid {pid})")), "{why}");
    // Once the other program has ended, the port is ours.
    drop(theirs);
    assert!(ports.listen_at([(listener, vec![at])].into()).await.is_empty());

    let theirs = StdUdpSocket::bind((localhost(), 0)).unwrap();
    let listener = Listener { transport: Protocol::Udp, at: theirs.local_addr().unwrap() };
    assert!(ports.listen_at([(listener, vec![at])].into()).await[&listener].to_string().contains("/udp of ::1"));

    // TEST-NET-1 (RFC 5737).
    let listener = Listener { transport: Protocol::Tcp, at: "192.0.2.77:80".parse().unwrap() };
    assert!(
        ports.listen_at([(listener, vec![at])].into()).await[&listener].to_string().contains("no address 192.0.2.77")
    );
}

#[tokio::test]
async fn a_client_connection_from_a_port_does_not_block_it() {
    let there = server("there").await;
    let client = TcpStream::connect(there).await.unwrap();
    let listener = Listener { transport: Protocol::Tcp, at: client.local_addr().unwrap() };
    assert!(Ports::default().listen_at([(listener, vec![there])].into()).await.is_empty());
}

/// A server that answers each datagram with its name and the question.
async fn answering(name: &'static str) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let at = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut datagram = [0; 64];
        while let Ok((length, from)) = socket.recv_from(&mut datagram).await {
            let answer = [name.as_bytes(), &datagram[..length]].concat();
            socket.send_to(&answer, from).await.unwrap();
        }
    });
    at
}

#[tokio::test]
async fn datagrams_are_proxied_to_the_current_server() {
    let (one, other) = (answering("one ").await, answering("other ").await);
    let ports = Ports::default();
    let listener = free(Protocol::Udp, localhost());
    let client = UdpSocket::bind((localhost(), 0)).await.unwrap();
    for (to, answer) in [(one, "one ?"), (one, "one ?"), (other, "other ?")] {
        assert!(ports.listen_at([(listener, vec![to])].into()).await.is_empty());
        client.send_to(b"?", listener.at).await.unwrap();
        let mut datagram = [0; 64];
        let heard = timeout(Duration::from_secs(5), client.recv_from(&mut datagram)).await.unwrap().unwrap();
        assert_eq!((&datagram[..heard.0], heard.1), (answer.as_bytes(), listener.at));
    }
    // A recent client does not keep the port open.
    ports.listen_at(BTreeMap::new()).await;
    UdpSocket::bind(listener.at).await.unwrap();
}

#[test]
fn a_preparation_fails_on_the_port_of_a_process_that_stays() {
    let (run_dir, held) = (tempfile::tempdir().unwrap(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let at = held.local_addr().unwrap();
    let port =
        PublishedPort { host_ip: Some(at.ip()), host_port: at.port(), container_port: 80, protocol: Protocol::Tcp };
    let own = i32::try_from(std::process::id()).unwrap();
    assert!(matches!(check(run_dir.path(), &[port], &[]), Err(PortError::Taken(..))));
    assert_eq!(check(run_dir.path(), &[port], &[own]), Ok(()));
    drop(held);
    assert_eq!(check(run_dir.path(), &[port], &[]), Ok(()));
}

#[tokio::test]
async fn ports_beyond_the_limit_of_sockets_are_checked_and_not_held() {
    let ports = Ports { most: Some(0), ..Ports::default() };
    let other = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let listener = Listener { transport: Protocol::Udp, at: other.local_addr().unwrap() };
    let wanted = || BTreeMap::from([(listener, Vec::new())]);
    assert!(matches!(ports.listen_at(wanted()).await[&listener], PortError::Taken(..)));
    drop(other);
    assert!(ports.listen_at(wanted()).await.is_empty() && ports.is_empty().await);
}
