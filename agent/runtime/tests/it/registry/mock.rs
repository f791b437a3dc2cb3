//! A registry on loopback whose every answer a test can replace.

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};
use tokio::{
    io::{self, AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
};

use crate::common::root_owned;

/// More than any answer may contain.
pub(crate) const FLOOD_BYTES: u64 = 64 << 20;
pub(crate) const OURS: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) method: String,
    /// The path, including the query.
    pub(crate) path: String,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: String,
    /// How many requests with this method and path came before.
    pub(crate) nth: usize,
    pub(crate) at: Instant,
}

impl Request {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }
}

pub(crate) struct Answer {
    status: u16,
    headers: String,
    pub(crate) body: Vec<u8>,
    end: End,
}

pub(crate) enum End {
    Whole,
    /// The connection is closed after nine tenths of the body.
    Cut,
    /// The second half of the body waits until this is true.
    Gated(watch::Receiver<bool>),
    Never,
}

impl Answer {
    pub(crate) fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        Self { status, headers: String::new(), body: body.into(), end: End::Whole }
    }

    pub(crate) fn header(self, name: &str, value: impl std::fmt::Display) -> Self {
        Self { headers: format!("{}{name}: {value}\r\n", self.headers), ..self }
    }

    pub(crate) fn end(self, end: End) -> Self {
        Self { end, ..self }
    }
}

pub(crate) fn digest(bytes: &[u8]) -> String {
    format!("sha256:{}", data_encoding::HEXLOWER.encode(&Sha256::digest(bytes)))
}

/// An archive with one file of this name.
pub(crate) fn layer(name: &str, size: usize) -> Vec<u8> {
    let (mut tar, mut header) = (tar::Builder::new(Vec::new()), root_owned());
    header.set_size(size as u64);
    let content: Vec<u8> = (0..size).map(|at| (at % 251) as u8).collect();
    tar.append_data(&mut header, name, &content[..]).unwrap();
    tar.into_inner().unwrap()
}

/// What a registry has, by tag or digest. All its repositories are the same.
#[derive(Clone, Default)]
pub(crate) struct Content(BTreeMap<String, Vec<u8>>);

impl Content {
    /// Returns the descriptor.
    pub(crate) fn blob(&mut self, bytes: &[u8]) -> Value {
        self.0.insert(digest(bytes), bytes.to_vec());
        json!({ "digest": digest(bytes), "size": bytes.len() })
    }

    pub(crate) fn document(&mut self, tag: &str, document: &Value) -> Value {
        self.0.insert(tag.to_owned(), document.to_string().into_bytes());
        self.blob(document.to_string().as_bytes())
    }

    /// Adds an image. Its tag is also its user, by which a test tells which image it got.
    pub(crate) fn image(&mut self, tag: &str, architecture: &str, layers: &[&[u8]]) -> Value {
        let diff_ids: Vec<String> = layers.iter().map(|layer| digest(layer)).collect();
        let config = json!({
            "os": "linux", "architecture": architecture, "config": { "User": tag },
            "rootfs": { "type": "layers", "diff_ids": diff_ids },
        });
        let config = self.blob(config.to_string().as_bytes());
        let layers: Vec<Value> = layers.iter().map(|layer| self.blob(layer)).collect();
        self.document(tag, &json!({ "schemaVersion": 2, "config": config, "layers": layers }))
    }

    pub(crate) fn of_one_image(layers: &[&[u8]]) -> Self {
        let mut content = Self::default();
        content.image("latest", OURS, layers);
        content
    }

    pub(crate) fn serve(&self, request: &Request) -> Answer {
        let name = request.path.split('?').next().unwrap().rsplit('/').next().unwrap();
        let Some(bytes) = self.0.get(name) else {
            let unknown = r#"{"errors":[{"code":"MANIFEST_UNKNOWN","message":"manifest unknown"}]}"#;
            return if name.is_empty() { Answer::new(200, "{}") } else { Answer::new(404, unknown) };
        };
        match request.header("range").map(|range| range["bytes=".len()..range.len() - 1].parse().unwrap()) {
            Some(from) => Answer::new(206, &bytes[from..])
                .header("Content-Range", format!("bytes {from}-{}/{}", bytes.len() - 1, bytes.len())),
            None => Answer::new(200, &bytes[..]).header("Docker-Content-Digest", digest(bytes)),
        }
    }
}

pub(crate) struct Mock {
    /// `127.0.0.1:PORT`
    pub(crate) host: String,
    seen: Arc<Seen>,
}

#[derive(Default)]
struct Seen {
    requests: Mutex<Vec<Request>>,
    flooded_bytes: AtomicU64,
}

impl Mock {
    pub(crate) async fn start(answer: impl Fn(&Request) -> Answer + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (host, seen) = (listener.local_addr().unwrap().to_string(), Arc::<Seen>::default());
        let shared = (Arc::new(answer), Arc::clone(&seen));
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let (answer, seen) = shared.clone();
                tokio::spawn(async move { serve(socket, &*answer, &seen).await });
            }
        });
        Self { host, seen }
    }

    pub(crate) fn image(&self, name: &str) -> String {
        format!("{}/{name}", self.host)
    }

    /// The requests whose method and path, as in `GET /v2/…`, contain all these parts.
    pub(crate) fn requests(&self, parts: &[&str]) -> Vec<Request> {
        let fits = |r: &&Request| parts.iter().all(|part| format!("{} {}", r.method, r.path).contains(part));
        self.seen.requests.lock().unwrap().iter().filter(fits).cloned().collect()
    }

    pub(crate) fn flooded_bytes(&self) -> u64 {
        self.seen.flooded_bytes.load(Ordering::SeqCst)
    }
}

async fn serve(mut socket: TcpStream, answer: &(impl Fn(&Request) -> Answer + Sync), seen: &Seen) -> io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(socket.read_u8().await?);
    }
    let head = String::from_utf8(head).unwrap();
    let [method, path] = [0, 1].map(|word| head.split(' ').nth(word).unwrap().to_owned());
    let headers = head.lines().filter_map(|line| line.split_once(": ")).map(|(k, v)| (k.to_owned(), v.to_owned()));
    let headers: BTreeMap<String, String> = headers.collect();
    let mut body = vec![0; headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
    socket.read_exact(&mut body).await?;
    let body = String::from_utf8(body).unwrap();
    let request = {
        let mut requests = seen.requests.lock().unwrap();
        let nth = requests.iter().filter(|before| (&before.method, &before.path) == (&method, &path)).count();
        let request = Request { method, path, headers, body, nth, at: Instant::now() };
        requests.push(request.clone());
        request
    };
    let Answer { status, headers, body, end } = answer(&request);
    let length = if matches!(end, End::Never) { String::new() } else { format!("Content-Length: {}\r\n", body.len()) };
    socket.write_all(format!("HTTP/1.1 {status} X\r\n{headers}{length}Connection: close\r\n\r\n").as_bytes()).await?;
    match end {
        _ if request.method == "HEAD" => Ok(()),
        End::Whole => socket.write_all(&body).await,
        End::Cut => socket.write_all(&body[..body.len() * 9 / 10]).await,
        End::Gated(mut gate) => {
            socket.write_all(&body[..body.len() / 2]).await?;
            gate.wait_for(|is_open| *is_open).await.map(drop).map_err(io::Error::other)?;
            socket.write_all(&body[body.len() / 2..]).await
        }
        End::Never => {
            let piece = vec![b' '; 1 << 20];
            while seen.flooded_bytes.fetch_add(piece.len() as u64, Ordering::SeqCst) < FLOOD_BYTES {
                socket.write_all(&piece).await?;
            }
            Ok(())
        }
    }
}
