//! A proxy in front of a registry that fails some requests, and notes what it has served.

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use shoal_tests::Lab;
use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{IpAddr, Shutdown, TcpListener, TcpStream},
    os::{fd::AsFd as _, unix::net::UnixStream},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard},
    thread,
    time::SystemTime,
};

pub(super) const PORT: u16 = 5000;
const TLS_HANDSHAKE: u8 = 22;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Faults {
    None,
    /// A fifth of all requests get 503, 429 or half of their body.
    Fifth,
    /// The registry has lost its blobs.
    NoBlobs,
}

#[derive(Debug)]
pub(super) struct Record {
    pub(super) faults: Faults,
    dice: StdRng,
    pub(super) failed: usize,
    pub(super) requests: Vec<String>,
    /// When each host last asked for a blob.
    pub(super) last_blob: BTreeMap<IpAddr, SystemTime>,
}

pub(super) struct Proxy {
    record: Arc<Mutex<Record>>,
    listener: TcpListener,
}

impl Proxy {
    /// Listens on all addresses of the host. `registry` is a Unix socket.
    pub(super) fn start(lab: &Lab, host: &str, registry: &Path) -> anyhow::Result<Self> {
        let netns = File::open(format!("/proc/{}/ns/net", lab.init(host)?))?;
        let listen = move || {
            move_into_link_name_space(netns.as_fd(), Some(LinkNameSpaceType::Network))?;
            TcpListener::bind(("0.0.0.0", PORT))
        };
        let listener = thread::spawn(listen).join().unwrap()?;
        let (dice, last_blob) = (StdRng::seed_from_u64(1), BTreeMap::new());
        let record = Record { faults: Faults::None, dice, failed: 0, requests: Vec::new(), last_blob };
        let proxy = Self { record: Arc::new(Mutex::new(record)), listener: listener.try_clone()? };
        let (record, registry) = (proxy.record.clone(), registry.to_owned());
        thread::spawn(move || {
            while let Ok((client, _)) = listener.accept() {
                let (record, registry) = (record.clone(), registry.clone());
                thread::spawn(move || serve(client, registry, &record));
            }
        });
        Ok(proxy)
    }

    pub(super) fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let _ = rustix::net::shutdown(&self.listener, rustix::net::Shutdown::Both);
    }
}

/// One request for each connection.
fn serve(mut client: TcpStream, registry: PathBuf, record: &Mutex<Record>) -> io::Result<()> {
    let mut from_client = BufReader::new(client.try_clone()?);
    if from_client.fill_buf()?.first() == Some(&TLS_HANDSHAKE) {
        // As nginx and Go's server answer.
        return write!(client, "HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n");
    }
    let head: Vec<String> = from_client.by_ref().lines().map_while(Result::ok).take_while(|l| !l.is_empty()).collect();
    let Some(request) = head.first() else { return Ok(()) };
    let (refusal, is_cut) = {
        let mut record = record.lock().unwrap();
        let is_blob = request.contains("/blobs/");
        record.requests.push(request.clone());
        record.last_blob.extend(is_blob.then_some((client.peer_addr()?.ip(), SystemTime::now())));
        let fault = match (record.faults, record.dice.random_range(0..15)) {
            (Faults::NoBlobs, _) if is_blob => (Some("404 Not Found"), false),
            (Faults::Fifth, 0) => (Some("503 Service Unavailable"), false),
            (Faults::Fifth, 1) => (Some("429 Too Many Requests\r\nRetry-After: 1"), false),
            (Faults::Fifth, 2) => (None, true),
            _ => (None, false),
        };
        record.failed += usize::from(fault != (None, false));
        fault
    };
    if let Some(status) = refusal {
        return write!(client, "HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
    }
    let mut registry = UnixStream::connect(registry)?;
    write!(registry, "{}\r\nConnection: close\r\n\r\n", head.join("\r\n"))?;
    let mut to_registry = registry.try_clone()?;
    thread::spawn(move || io::copy(&mut from_client, &mut to_registry));
    let mut answer = Vec::new();
    registry.read_to_end(&mut answer)?;
    let body = answer.windows(4).position(|end| end == b"\r\n\r\n").map_or(0, |at| at + 4);
    client.write_all(&answer[..if is_cut { body.midpoint(answer.len()) } else { answer.len() }])?;
    client.shutdown(Shutdown::Both)
}
