//! A client of a Docker Engine that manages a swarm, for `import swarm`.

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{Method, Request, body::Bytes, client::conn::http1};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::{error::Error as StdError, path::PathBuf, time::Duration};
use tokio::{
    net::UnixStream,
    time::{Instant, timeout},
};

use crate::wait;

/// The size limit of one answer. A task takes about 2 KiB.
const ANSWER_BYTES: usize = 512 << 20;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the task that reads secrets may take to start. Swarm may have to pull its image.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// The task that reads secrets exits after this many seconds, even if nobody removes its service.
const READER_LIFE_S: &str = "600";

#[derive(Debug, thiserror::Error)]
#[error("Docker at {}: {request}: {why}", socket.display())]
pub struct Error {
    socket: PathBuf,
    request: String,
    why: String,
}

#[derive(Debug, Clone)]
pub struct Engine {
    pub socket: PathBuf,
}

impl Engine {
    /// Sends a GET. The path has no API version, so Docker answers in its newest one, which has all fields.
    pub async fn get(&self, path: &str) -> Result<Value, Error> {
        self.json(Method::GET, path, &Value::Null).await
    }

    pub async fn list(&self, path: &str) -> Result<Vec<Value>, Error> {
        match self.get(path).await? {
            Value::Array(items) => Ok(items),
            _ => Err(self.failed(path, "expected a list")),
        }
    }

    /// Creates a service with one task on this host, which has these secrets as `/run/secrets/ID`. Returns its id.
    pub async fn create_reader(&self, name: &str, image: &str, secrets: &[&Value]) -> Result<String, Error> {
        let node = self.get("/info").await?["Swarm"]["NodeID"].take();
        let mounted = secrets.iter().map(|secret| {
            let file = json!({"Name": secret["ID"], "UID": "0", "GID": "0", "Mode": 0o400});
            json!({"SecretID": secret["ID"], "SecretName": secret["Spec"]["Name"], "File": file})
        });
        let spec = json!({
            "Name": name,
            "TaskTemplate": {
                "ContainerSpec": {
                    "Image": image,
                    "User": "0",
                    "Command": ["sleep", READER_LIFE_S],
                    "StopGracePeriod": 0,
                    "Healthcheck": {"Test": ["NONE"]},
                    "Secrets": mounted.collect::<Vec<_>>(),
                },
                "RestartPolicy": {"Condition": "none"},
                "Placement": {"Constraints": [format!("node.id=={}", text(&node))]},
            },
        });
        Ok(text(&self.json(Method::POST, "/services/create", &spec).await?["ID"]).to_owned())
    }

    /// Waits until the service's task runs, and returns its container.
    pub async fn container_of(&self, service: &str) -> Result<String, Error> {
        let (begun, path) = (Instant::now(), format!("/tasks?filters=%7B%22service%22:[%22{service}%22]%7D"));
        loop {
            let status = self.get(&path).await?[0]["Status"].clone();
            match text(&status["State"]) {
                "running" => return Ok(text(&status["ContainerStatus"]["ContainerID"]).to_owned()),
                state if matches!(state, "failed" | "rejected" | "complete") || begun.elapsed() > START_TIMEOUT => {
                    return Err(
                        self.failed("the task that reads the secrets", format!("{state}: {}", text(&status["Err"])))
                    );
                }
                _ => wait::pause().await,
            }
        }
    }

    /// Reads a secret through an exec, because the output of an exec goes only to its caller and into no log.
    pub async fn read_secret(&self, container: &str, secret: &Value) -> Result<Vec<u8>, Error> {
        let cat = json!({"AttachStdout": true, "Cmd": ["cat", format!("/run/secrets/{}", text(&secret["ID"]))]});
        let exec = self.json(Method::POST, &format!("/containers/{container}/exec"), &cat).await?;
        let path = format!("/exec/{}", text(&exec["Id"]));
        let output = self.call(Method::POST, &format!("{path}/start"), &json!({})).await?;
        let begun = Instant::now();
        // The output may end before Docker has the exit code.
        let code = loop {
            match self.get(&format!("{path}/json")).await?["ExitCode"].as_i64() {
                None if begun.elapsed() < ANSWER_TIMEOUT => wait::pause().await,
                code => break code,
            }
        };
        let name = text(&secret["Spec"]["Name"]);
        stdout(&output).filter(|_| code == Some(0)).ok_or_else(|| self.failed(name, "the image's cat cannot read it"))
    }

    pub async fn remove_service(&self, service: &str) -> Result<(), Error> {
        self.call(Method::DELETE, &format!("/services/{service}"), &Value::Null).await.map(drop)
    }

    async fn json(&self, method: Method, path: &str, body: &Value) -> Result<Value, Error> {
        serde_json::from_slice(&self.call(method, path, body).await?).map_err(|why| self.failed(path, why))
    }

    async fn call(&self, method: Method, path: &str, body: &Value) -> Result<Bytes, Error> {
        let line = format!("{method} {path}");
        let exchange = async {
            let body = Full::new(if body.is_null() { Bytes::new() } else { body.to_string().into() });
            let request = Request::builder().method(method).uri(path).header("host", "docker");
            let request = request.header("content-type", "application/json").body(body)?;
            let (mut sender, connection) =
                http1::handshake(TokioIo::new(UnixStream::connect(&self.socket).await?)).await?;
            let answer = async move {
                let (head, body) = sender.send_request(request).await?.into_parts();
                Ok::<_, Box<dyn StdError + Send + Sync>>((
                    head.status,
                    Limited::new(body, ANSWER_BYTES).collect().await?,
                ))
            };
            // The connection ends with the sender. If it breaks, the answer has the error.
            futures::future::join(answer, connection).await.0
        };
        let answer = timeout(ANSWER_TIMEOUT, exchange).await.map_err(|why| self.failed(&line, why))?;
        let (status, body) = answer.map_err(|why| self.failed(&line, why))?;
        let body = body.to_bytes();
        if status.is_success() {
            return Ok(body);
        }
        let said: Value = serde_json::from_slice(&body).unwrap_or_default();
        Err(self.failed(&line, format!("{status}: {}", text(&said["message"]))))
    }

    fn failed(&self, request: &str, why: impl ToString) -> Error {
        Error { socket: self.socket.clone(), request: request.to_owned(), why: why.to_string() }
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Docker sends frames: the stream, three zeros, the length, and the bytes. `None` if the last one is cut short.
fn stdout(mut frames: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while !frames.is_empty() {
        let (&[stream, _, _, _, a, b, c, d], rest) = frames.split_first_chunk()?;
        let (frame, rest) = rest.split_at_checked(u32::from_be_bytes([a, b, c, d]) as usize)?;
        bytes.extend(frame.iter().filter(|_| stream == 1));
        frames = rest;
    }
    Some(bytes)
}
