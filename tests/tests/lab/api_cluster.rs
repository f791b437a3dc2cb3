//! Docker's clients change services, networks, secrets, configs and nodes. `tests/scripts/clients.sh` installs the programs
//! of the tests that are ignored, and runs them. `tests/scripts/newer.sh` runs the quick one with Docker 29.

mod command;
mod corpus;
mod tools;

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Output, built, eventually, target_dir};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/clients");
const SOCKET: &str = "/run/shoal/api/docker.sock";
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Has m1 serve Docker's API, with writes.
pub(super) fn serve(lab: &Lab) -> anyhow::Result<()> {
    let settings = format!("docker-api = \"unix://{SOCKET}\"\ndocker-api-write = true\n");
    fs::write(lab.dir("m1")?.join("daemon.toml"), settings)?;
    lab.lab(["stop", "m1"])?.success()?;
    lab.lab(["start", "m1"])?.success()?;
    eventually("the API answers", SETTLE_TIMEOUT, || {
        let (status, body) = call(lab, "GET", "/nodes", &Value::Null)?;
        ensure!(status == 200, "{body}");
        Ok(())
    })
}

/// `deploy/deps.sh` unpacks it unless the machine has Docker. Another one may come first in `PATH`.
pub(super) fn debians_docker() -> anyhow::Result<String> {
    let unpacked = target_dir()?.join("docker/usr/bin/docker");
    Ok(if unpacked.exists() { unpacked.display().to_string() } else { "docker".to_owned() })
}

/// Runs a line of the shell on m1, in that host's directory, where clients also keep their settings.
pub(super) fn sh(lab: &Lab, line: &str) -> anyhow::Result<Output> {
    let (dir, shoal) = (lab.dir("m1")?.display().to_string(), built()?.display().to_string());
    let variables = format!("HOME='{dir}' DOCKER_HOST=unix://{SOCKET}");
    lab.exec("m1", ["sh", "-c", &format!("cd '{dir}'; export {variables}; shoal() {{ '{shoal}' \"$@\"; }}; {line}")])
}

/// The status and the body of an answer.
fn call(lab: &Lab, method: &str, path: &str, body: &Value) -> anyhow::Result<(u16, Value)> {
    let curl = ["curl", "-sS", "--unix-socket", SOCKET, "-w", "\n%{http_code}", "-X", method, "--json"];
    let said =
        lab.exec("m1", curl.into_iter().chain([&*body.to_string(), &format!("http://docker{path}")]))?.success()?;
    let (body, status) = said.rsplit_once('\n').context("a status")?;
    Ok((status.parse()?, serde_json::from_str(body).unwrap_or_default()))
}

/// Whether the cluster has no service, overlay, secret or config.
fn is_empty(lab: &Lab) -> anyhow::Result<()> {
    let all = "shoal service ls -q; shoal network ls -q -f driver=overlay; shoal secret ls -q; shoal config ls -q";
    let left = sh(lab, &format!("set -e; {all}"))?.success()?;
    ensure!(left.is_empty(), "left: {left}");
    Ok(())
}
