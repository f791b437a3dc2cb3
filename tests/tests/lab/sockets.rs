//! Containers that mount Docker's socket get one of their own.

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Shape, eventually, in_lab, runtimes::newer};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const CANARY: &str = "canary-90ac";
const SHAPE: Shape = Shape { managers: 1, workers: 1 };

fn deploy(lab: &Lab, name: &str, text: &str) -> anyhow::Result<String> {
    let file = lab.dir("m1")?.join(format!("{name}.yml"));
    fs::write(&file, text)?;
    let deployed =
        lab.shoal("m1", ["stack".as_ref(), "deploy".as_ref(), "-c".as_ref(), file.as_os_str(), name.as_ref()])?;
    let notes = deployed.stderr.clone();
    deployed.success().map(|_| notes)
}

/// Calls the socket that a task has, as a user who is not root. Returns the status and the body.
fn call(lab: &Lab, (host, task): (&str, &str), line: &str) -> anyhow::Result<(String, String)> {
    let pid = lab.shoal(host, ["inspect", "--format", "{{.State.Pid}}", task])?.success()?;
    let (method, path) = line.split_once(' ').context("a method and a path")?;
    // The user may not look into the container, so it gets an open directory.
    let script = format!(
        "exec 3</proc/{}/root/api; setpriv --reuid 1000 curl -sS -m 30 -w '\\n%{{http_code}}' -X {method} \
         --unix-socket /proc/self/fd/3/docker.sock 'http://docker{path}'",
        pid.trim()
    );
    let answer = lab.exec(host, ["sh", "-c", &script])?.success()?;
    let (body, status) = answer.rsplit_once('\n').context("a status")?;
    Ok((status.to_owned(), body.to_owned()))
}

fn service(name: &str, host: &str, more: &str) -> String {
    format!(
        "  {name}:\n    image: page\n    command: idle\n    environment: [PASSWORD={CANARY}]\n    {more}\n    \
         volumes: ['/var/run/docker.sock:/api/docker.sock:ro']\n    \
         deploy: {{update_config: {{monitor: 0s}}, placement: {{constraints: [node.hostname=={host}]}}}}\n"
    )
}

#[test]
fn a_task_reads_the_cluster_on_any_host_and_writes_only_if_its_file_says_so() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        lab.import("page")?;
        let services = [("near", "m1", ""), ("far", "w1", ""), ("admin", "m1", "x-shoal-docker-api: write")];
        let services = services.map(|(name, host, more)| service(name, host, more)).concat();
        let notes = deploy(lab, "s", &format!("services:\n{services}"))?;
        ensure!(notes.contains("s_far mounts Docker's socket") && !notes.contains("s_admin mounts"), "{notes}");
        let (near, far, admin) = (("m1", "s_near.1"), ("w1", "s_far.1"), ("m1", "s_admin.1"));
        let reads = |task: (&str, &str)| {
            let own = format!("GET /containers/{}/json", task.1);
            for line in ["GET /services", "GET /services/s_admin", "GET /tasks", "GET /nodes", "GET /networks", &own] {
                let (status, body) = call(lab, task, line)?;
                let value: Value = serde_json::from_str(&body)?;
                ensure!(status == "200" && value != Value::Array(vec![]) && !body.contains(CANARY), "{line}: {body}");
            }
            for line in
                ["DELETE /services/s_near", "POST /containers/s_near.1/kill", "GET /containers/s_near.1/archive?path=/"]
            {
                let (status, body) = call(lab, task, line)?;
                ensure!(status.starts_with('4'), "{line}: {status} {body}");
            }
            Ok(())
        };
        reads(near).context("on a manager")?;
        reads(far).context("on a worker")?;
        lab.lab(["kill", "w1"])?.success()?;
        lab.lab(["start", "w1"])?.success()?;
        eventually("the new daemon answers at the same socket", SETTLE_TIMEOUT, || reads(far))?;

        ensure!(call(lab, admin, "GET /services/s_near")?.1.contains(CANARY));
        ensure!(call(lab, admin, "DELETE /services/s_near")?.0 == "200");
        let audit = lab.shoal("m1", ["audit", "--user", "container:s_admin.1"])?.success()?;
        ensure!(audit.contains("RemoveService"), "{audit}");
        Ok(())
    })
}

/// conda-forge's Traefik needs it, and no library.
const LOADER: &str = "/lib64/ld-linux-x86-64.so.2";

#[test]
#[ignore = "needs Traefik: tests/scripts/newer.sh"]
fn traefik_on_a_worker_follows_a_deploy_after_its_daemon_was_killed() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        lab.import("page")?;
        lab.shoal("m1", ["network", "create", "-d", "overlay", "proxy"])?.success()?;
        let edge = format!(
            "services:
  traefik:
    image: page
    user: '1000'
    command:
      - /bin/traefik
      - --entrypoints.web.address=:8000
      - --providers.swarm.exposedbydefault=false
      - --providers.swarm.refreshseconds=1
      - --global.checknewversion=false
      - --global.sendanonymoususage=false
    ports: ['7000:8000']
    networks: [proxy]
    volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro', '{}:/bin/traefik:ro', '{LOADER}:{LOADER}:ro']
    deploy: {{update_config: {{monitor: 0s}}, placement: {{constraints: [node.role==worker]}}}}
networks:
  proxy: {{external: true}}
",
            newer("traefik")?.display()
        );
        deploy(lab, "edge", &edge)?;
        for name in ["first", "second"] {
            let site = format!(
                "services:
  web:
    image: page
    command: serve
    hostname: {name}
    networks: [proxy]
    deploy:
      update_config: {{monitor: 0s}}
      labels:
        - traefik.enable=true
        - traefik.http.routers.{name}.rule=Host(`{name}.example`)
        - traefik.http.services.{name}.loadbalancer.server.port=80
networks:
  proxy: {{external: true}}
"
            );
            deploy(lab, name, &site)?;
            eventually("Traefik leads to the site", SETTLE_TIMEOUT, || {
                let host = format!("Host: {name}.example");
                let page =
                    lab.exec("m1", ["curl", "-sSf", "-m", "3", "-H", &host, "http://172.31.0.11:7000/"])?.success()?;
                ensure!(page.trim() == name, "{page}");
                Ok(())
            })?;
            lab.lab(["kill", "w1"])?.success()?;
            lab.lab(["start", "w1"])?.success()?;
        }
        Ok(())
    })
}
