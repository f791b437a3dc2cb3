//! A proxy, and clients and tasks that write raw HTTP/1.1.

use bytes::Bytes;
use shoal_common::{file::Content, route::Route};
use shoal_proxy::{
    Backend, Config, KeyPair, Limits, Proxy, Share, Site,
    spool::{self, Spool},
};
use std::{net::SocketAddr, sync::Arc};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};
use tokio_rustls::TlsConnector;

pub(crate) const NAME: &str = "shop.test";
pub(crate) const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";

pub(crate) struct Front {
    pub(crate) proxy: Proxy,
    pub(crate) socket: std::net::TcpListener,
    pub(crate) accepting: JoinHandle<std::io::Result<()>>,
}

impl Front {
    pub(crate) fn start(is_tls: bool) -> Self {
        Self::at(std::net::TcpListener::bind("127.0.0.1:0").unwrap(), is_tls)
    }

    pub(crate) fn at(socket: std::net::TcpListener, is_tls: bool) -> Self {
        let limits = Limits { connections: 10_000, memory_bytes: 64 << 20 };
        let spool = Spool::start(spool::open(env!("CARGO_TARGET_TMPDIR").as_ref()).unwrap(), limits).unwrap();
        let proxy = Proxy::start(1, limits, Default::default(), Some(spool)).unwrap();
        Self { accepting: tokio::spawn(proxy.clone().serve(socket.try_clone().unwrap(), is_tls)), proxy, socket }
    }

    pub(crate) fn lead_to(&self, backends: impl IntoIterator<Item = Backend>) {
        let shares =
            vec![Share { service: "web".into(), backends: backends.into_iter().collect(), ..Share::default() }];
        let sites = [(NAME.parse().unwrap(), Site { shares, ..Site::default() })].into();
        self.proxy.configure(Config { sites, ..Config::default() });
    }

    /// Serves these routes, in the text of `--route`, each with its tasks.
    pub(crate) fn route(&self, routes: &[(&str, &[Backend])], mut config: Config) {
        for (text, backends) in routes {
            let route: Route = text.parse().unwrap();
            config.sites.entry(route.host.clone()).or_default().shares.push(Share {
                check: route.request_at_proxy().map(|request| request.path),
                service: (*text).to_owned(),
                path: route.path,
                weight: route.weight,
                options: route.options,
                backends: backends.to_vec(),
            });
        }
        self.proxy.configure(config);
    }

    /// Gives it a certificate for `name`, and returns a client that trusts it and speaks HTTP/2.
    pub(crate) fn certify(&self, name: &str) -> TlsConnector {
        let own = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        let pair = KeyPair { chain: own.cert.pem(), key: Content(own.signing_key.serialize_pem().into()) };
        self.proxy.set_certificates(&[(name.parse().unwrap(), pair)].into());
        let mut roots = rustls::RootCertStore::empty();
        roots.add(own.cert.der().clone()).unwrap();
        let builder = rustls::ClientConfig::builder_with_provider(shoal_rt::tls::provider());
        let mut tls =
            builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots).with_no_client_auth();
        tls.alpn_protocols = vec![b"h2".to_vec()];
        TlsConnector::from(Arc::new(tls))
    }

    /// A connection of HTTP/2 whose streams take 64 KiB each until they are read. `None` if it is refused.
    pub(crate) async fn h2(&self, tls: &TlsConnector) -> Option<h2::client::SendRequest<Bytes>> {
        let stream = tls.connect(NAME.try_into().unwrap(), self.connect().await.0).await.ok()?;
        let handshake = h2::client::Builder::new().initial_connection_window_size(1 << 30).handshake(stream);
        let (sender, connection) = handshake.await.ok()?;
        tokio::spawn(connection);
        Some(sender)
    }

    /// Sends a request without a body, and returns the whole answer. `head` is its first line without the version, and
    /// perhaps headers.
    pub(crate) async fn fetch(&self, host: &str, head: &str) -> String {
        let (line, headers) = head.split_once('\n').map_or((head, String::new()), |(a, b)| (a, format!("{b}\r\n")));
        let mut client = self.connect().await;
        client.say(&format!("{line} HTTP/1.1\r\nhost: {host}\r\n{headers}connection: close\r\n\r\n")).await;
        client.rest().await
    }

    pub(crate) async fn status(&self, host: &str, head: &str) -> u16 {
        self.fetch(host, head).await[9..12].parse().unwrap()
    }

    pub(crate) async fn connect(&self) -> Wire {
        Wire(TcpStream::connect(self.socket.local_addr().unwrap()).await.unwrap())
    }

    pub(crate) async fn ask(&self, method: &str, rest: &str) -> Wire {
        let mut client = self.connect().await;
        client.say(&request(method, rest)).await;
        client
    }
}

pub(crate) fn request(method: &str, rest: &str) -> String {
    format!("{method} / HTTP/1.1\r\nhost: {NAME}\r\n{rest}")
}

pub(crate) fn backend(addr: SocketAddr) -> Backend {
    Backend { name: format!("web.{}", addr.port()), id: addr.port().into(), addr, is_h2c: false, serves: true }
}

pub(crate) struct Task(pub(crate) TcpListener);

impl Task {
    pub(crate) async fn listen() -> (Self, Backend) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let backend = backend(listener.local_addr().unwrap());
        (Self(listener), backend)
    }

    /// A task that answers each request with `name` and the request's head.
    pub(crate) async fn echo(name: &'static str) -> Backend {
        let (task, backend) = Self::listen().await;
        tokio::spawn(async move {
            loop {
                let (mut wire, head) = task.next().await;
                let length = name.len() + 1 + head.len();
                wire.say(&format!(
                    "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{name} {head}"
                ))
                .await;
            }
        });
        backend
    }

    /// Accepts a connection, and reads the head of its request.
    pub(crate) async fn next(&self) -> (Wire, String) {
        let mut wire = Wire(self.0.accept().await.unwrap().0);
        let head = wire.hear("\r\n\r\n").await;
        (wire, head)
    }
}

pub(crate) struct Wire(pub(crate) TcpStream);

impl Wire {
    pub(crate) async fn say(&mut self, text: &str) {
        self.0.write_all(text.as_bytes()).await.unwrap();
    }

    pub(crate) async fn rest(&mut self) -> String {
        let mut bytes = Vec::new();
        self.0.read_to_end(&mut bytes).await.unwrap();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Reads up to the end of this text.
    pub(crate) async fn hear(&mut self, end: &str) -> String {
        let mut text = String::new();
        while !text.ends_with(end) {
            text.push(self.0.read_u8().await.unwrap_or_else(|_| panic!("no {end:?} in {text:?}")).into());
        }
        text
    }
}
