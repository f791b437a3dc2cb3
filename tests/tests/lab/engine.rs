//! The read-only part of Docker's API, and events.

use std::{collections::BTreeSet, fs, time::Duration};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use shoal_tests::{Lab, Output, Shape, eventually, in_lab, runtimes::newer};

/// Alone in its directory, which containers can mount.
const SOCKET: &str = "/run/shoal/api/docker.sock";
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);

/// Has every host serve Docker's API, and starts the service `web` on the network `blue`, and the container `solo` on m1.
fn prepare(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    for host in lab.hosts() {
        fs::write(lab.dir(host)?.join("daemon.toml"), format!("docker-api = \"unix://{SOCKET}\"\n"))?;
        lab.lab(["stop", host])?.success()?;
        lab.lab(["start", host])?.success()?;
    }
    let network = ["network", "create", "-d", "overlay", "--attachable", "--subnet", "10.80.0.0/24", "blue"];
    lab.shoal("m1", network)?.success()?;
    let secret = lab.dir("m1")?.join("secret");
    fs::write(&secret, "canary")?;
    lab.shoal("m1", ["config".as_ref(), "create".as_ref(), "motd".as_ref(), secret.as_os_str()])?.success()?;
    let create = ["service", "create", "--name", "web", "--replicas", "2", "--network", "blue", "-p", "8080:80"];
    let labels = [
        "traefik.enable=true",
        "traefik.http.routers.web.rule=Host(`web.example`)",
        "traefik.http.services.web.loadbalancer.server.port=80",
    ];
    let labels = labels.iter().flat_map(|label| ["--label", label]);
    lab.shoal("m1", create.into_iter().chain(labels).chain(["page", "sh", "-c", "echo hello; serve"]))?.success()?;
    let run = ["run", "-d", "--name", "solo", "--network", "blue", "page", "sh", "-c", "echo out; echo err >&2; idle"];
    lab.shoal("m1", run)?.success()?;
    Ok(())
}

/// Runs Docker's own command against the socket.
fn docker(lab: &Lab, host: &str, line: &str) -> anyhow::Result<Output> {
    lab.exec(host, ["docker", "--host", &format!("unix://{SOCKET}")].into_iter().chain(line.split(' ')))
}

fn get(lab: &Lab, path: &str, filters: Option<Value>) -> anyhow::Result<Value> {
    let curl = ["curl", "-sS", "--fail-with-body", "--unix-socket", SOCKET, "--get"].map(str::to_owned);
    let filters = filters.map(|filters| ["--data-urlencode".to_owned(), format!("filters={filters}")]);
    let line = curl.into_iter().chain([format!("http://docker{path}")]).chain(filters.into_iter().flatten());
    Ok(serde_json::from_str(&lab.exec("m1", line)?.success()?)?)
}

fn all(list: &Value) -> anyhow::Result<&Vec<Value>> {
    list.as_array().with_context(|| format!("a list: {list}"))
}

/// Its first health check passes only after somebody has run a command in it.
fn a_task_that_waits_for_its_health_check_is_a_running_container(lab: &Lab) -> anyhow::Result<()> {
    let shoal = |line: &str| lab.shoal("m1", line.split(' '))?.success();
    let create = "service create -d --name sick --constraint node.role==worker --container-label on={{.Node.Hostname}} \
                  --health-interval 200ms --health-retries 100000 --health-cmd";
    let program = ["test -e /tmp/ok", "page", "sh", "-c", "printf '%40000s\\n' x; exec idle"];
    lab.shoal("m1", create.split(' ').chain(program))?.success()?;
    let shown = "{{.State.Status}},{{.State.Health.Status}},{{.Config.Labels.on}}";
    let task = eventually("its container runs", SETTLE_TIMEOUT, || {
        let task = shoal("ps -q --node w1 --filter label=on=w1 --filter health=starting")?.trim().to_owned();
        ensure!(!task.is_empty() && shoal(&format!("logs {task}"))?.len() == 40_001);
        Ok(task)
    })?;
    ensure!(shoal(&format!("inspect --format {shown} {task}"))? == "running,starting,w1\n");
    ensure!(docker(lab, "w1", &format!("inspect --format {shown} {task}"))?.success()? == "running,starting,w1\n");
    ensure!(docker(lab, "w1", "ps --filter label=on=w1")?.success()?.contains("(health: starting)"));
    ensure!(docker(lab, "w1", &format!("logs {task}"))?.success()?.len() == 40_001);
    eventually("the managers know that it starts", SETTLE_TIMEOUT, || {
        ensure!(shoal("service logs --raw sick")?.len() == 40_001);
        Ok(())
    })?;
    ensure!(shoal(&format!("stats --no-stream --format {{{{.PIDs}}}} {task}"))? != "0\n");
    shoal(&format!("kill --signal CONT {task}"))?;
    shoal("exec sick touch /tmp/ok")?;
    eventually("it is healthy", SETTLE_TIMEOUT, || {
        ensure!(shoal(&format!("inspect --format {shown} {task}"))? == "running,healthy,w1\n");
        Ok(())
    })?;
    shoal("service rm sick")?;

    shoal("run --name ended page printf unfinished")?;
    ensure!(shoal("logs ended")? == "unfinished" && docker(lab, "m1", "logs ended")?.success()? == "unfinished");
    ensure!(shoal("inspect --format {{.State.StartedAt}} ended")?.starts_with('2'));
    shoal("rm ended").map(drop)
}

#[test]
fn dockers_command_and_python_sdk_read_the_cluster_and_change_nothing() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        prepare(lab)?;
        for (line, words) in [
            ("node ls", &["m1", "w1", "Leader", "Ready"][..]),
            ("service ls", &["web", "replicated", "2/2", "*:8080->80/tcp"]),
            ("service ps web", &["web.1", "web.2", "m1", "w1", "Running"]),
            ("ps", &["solo", "page", "Up "]),
            ("network ls --filter driver=overlay", &["blue", "swarm"]),
            ("network inspect blue", &["10.80.0.0/24", "solo", "web.1"]),
            ("logs solo", &["out"]),
            ("service logs web", &["web.1.", "@m1", "@w1", "| hello"]),
            ("config ls", &["motd"]),
            ("images", &["page", "latest"]),
            ("info", &["Swarm: active", "Is Manager: true", "Nodes: 2"]),
            ("inspect --format {{.State.Status}} solo", &["running"]),
            ("events --since 10m --until 0s --filter type=container", &["container start", "name=solo"]),
            ("events --since 10m --until 0s", &["node create", "service create", "network create", "config create"]),
        ] {
            // `--until 0s` is the beginning of the present second.
            eventually("docker shows everything", SETTLE_TIMEOUT, || {
                let said = docker(lab, "m1", line)?.success()?;
                let missing: Vec<_> = words.iter().filter(|word| !said.contains(**word)).collect();
                ensure!(missing.is_empty(), "docker {line} lacks {missing:?}: {said}");
                Ok(())
            })?;
        }
        let inspected = docker(lab, "m1", "config inspect motd")?.success()?;
        ensure!(!inspected.contains("Data"), "the content of a config is not served: {inspected}");
        for line in ["service rm web", "run page", "stop solo", "network rm blue", "swarm leave --force"] {
            let refused = docker(lab, "m1", line)?;
            ensure!(!refused.status.success() && refused.stderr.contains("read-only"), "{refused}");
        }

        // A worker knows its own containers.
        let own = docker(lab, "w1", "ps")?.success()?;
        ensure!(own.contains("web.") && !own.contains("solo"), "{own}");
        let refused = docker(lab, "w1", "node ls")?;
        ensure!(refused.stderr.contains("This node is not a swarm manager"), "{refused}");

        lab.exec("m1", ["/usr/bin/python3", "-c", SDK])?.success()?;
        a_task_that_waits_for_its_health_check_is_a_running_container(lab)
    })
}

const SDK: &str = r#"
import docker, time
client = docker.DockerClient(base_url="unix:///run/shoal/api/docker.sock")
assert client.ping()
assert sorted(n.attrs["Description"]["Hostname"] for n in client.nodes.list()) == ["m1", "w1"]
web, = client.services.list(filters={"name": "web"})
assert len(web.tasks({"desired-state": "running"})) == 2
assert b"hello" in b"".join(web.logs(stdout=True))
solo = client.containers.get("solo")
assert (solo.status, solo.image.tags) == ("running", ["page:latest"]), solo.attrs
assert (solo.logs(stderr=False), solo.logs(stdout=False)) == (b"out\n", b"err\n")
assert "blue" in [n.name for n in client.networks.list(filters={"scope": "swarm"})]
now = int(time.time()) + 1
starts = client.events(since=now - 600, until=now, decode=True, filters={"event": "start"})
assert "solo" in [e["Actor"]["Attributes"]["name"] for e in starts]
try:
    solo.remove(force=True)
    assert False, "it was removed"
except docker.errors.APIError as refused:
    assert "read-only" in str(refused)
"#;

/// `pkg/provider/docker/pswarm.go` of Traefik 3, and `pkg/snapshot/docker.go` of Portainer.
#[test]
fn the_calls_that_traefik_and_portainer_make_in_their_sources_are_answered() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        prepare(lab)?;
        // Traefik before 3.6 always speaks 1.24. It connects a VIP and the addresses of tasks with networks by id.
        ensure!(get(lab, "/v1.24/version", None)?["ApiVersion"].is_string());
        let services = get(lab, "/v1.24/services", None)?;
        let web = all(&services)?.first().context("a service")?;
        ensure!(web["Spec"]["Labels"]["traefik.enable"] == "true", "{web}");
        ensure!(web["Spec"]["EndpointSpec"]["Mode"] == "vip", "{web}");
        let networks = get(lab, "/v1.24/networks", Some(json!({ "scope": { "swarm": true } })))?;
        let ids: Vec<&Value> = all(&networks)?.iter().map(|network| &network["Id"]).collect();
        let vip = &web["Endpoint"]["VirtualIPs"][0];
        ensure!(ids == [&vip["NetworkID"]], "{ids:?} and {vip}");
        // Newer clients parse an address with its prefix.
        ensure!(vip["Addr"].as_str().is_some_and(|ip| ip.ends_with("/24")), "{vip}");
        let running =
            json!({ "service": { web["ID"].as_str().context("an id")?: true }, "desired-state": { "running": true } });
        let tasks = get(lab, "/v1.24/tasks", Some(running))?;
        ensure!(all(&tasks)?.len() == 2, "{tasks}");
        for task in all(&tasks)? {
            ensure!(task["Status"]["State"] == "running", "{task}");
            let attachment = &task["NetworksAttachments"][0];
            ensure!(ids.contains(&&attachment["Network"]["ID"]), "{task}");
            ensure!(attachment["Addresses"][0].as_str().is_some_and(|ip| ip.starts_with("10.80.0.")), "{task}");
            let node = get(lab, &format!("/nodes/{}", task["NodeID"].as_str().context("a node")?), None)?;
            ensure!(node["Status"]["Addr"].as_str().is_some_and(|ip| ip.starts_with("172.31.0.")), "{node}");
        }

        let head = ["curl", "-sS", "--head", "--unix-socket", SOCKET, "http://docker/_ping"];
        let ping = lab.exec("m1", head)?.success()?.to_lowercase();
        ensure!(ping.contains("api-version: 1.") && ping.contains("swarm: active/manager"), "{ping}");
        let info = get(lab, "/v1.41/info", None)?;
        ensure!(info["Swarm"]["ControlAvailable"] == true && info["MemTotal"].as_u64() > Some(0), "{info}");
        let nodes = get(lab, "/v1.41/nodes", None)?;
        ensure!(nodes[0]["Description"]["Resources"]["NanoCPUs"].as_u64() > Some(0), "{nodes}");
        let containers = get(lab, "/v1.41/containers/json?all=1", None)?;
        for container in all(&containers)? {
            let id = container["Id"].as_str().context("an id")?;
            let inspected = get(lab, &format!("/v1.41/containers/{id}/json"), None)?;
            ensure!(inspected["Config"]["Env"].is_array(), "{inspected}");
        }
        ensure!(all(&containers)?.len() == 2, "the task and the container of m1: {containers}");
        ensure!(all(&get(lab, "/v1.41/images/json", None)?)?[0]["RepoTags"] == json!(["page:latest"]));
        lab.shoal("m1", ["volume", "create", "--label", "tier=db", "data"])?.success()?;
        let volumes = get(lab, "/v1.41/volumes", None)?;
        let is_there = |v: &Value| v["Name"] == "data" && v["Labels"]["tier"] == "db";
        ensure!(all(&volumes["Volumes"])?.iter().any(is_there), "{volumes}");
        ensure!(all(&get(lab, "/v1.41/networks", None)?)?.len() == 4, "blue, bridge, host and none");
        ensure!(get(lab, "/v1.41/version", None)?["Components"].is_array());
        Ok(())
    })
}

/// conda-forge's Traefik needs it, and no library.
const LOADER: &str = "/lib64/ld-linux-x86-64.so.2:/lib64/ld-linux-x86-64.so.2:ro";

#[test]
#[ignore = "needs Traefik: tests/scripts/newer.sh"]
fn traefik_finds_services_by_their_labels() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        prepare(lab)?;
        let program = format!("{}:/bin/traefik", newer("traefik")?.display());
        let run = ["run", "-d", "--name", "edge", "--network", "blue", "-p", "7000:80", "-v", &program, "-v", LOADER];
        let socket = ["-v", "/run/shoal/api:/run/shoal/api:ro", "page", "traefik", "--entrypoints.web.address=:80"];
        let swarm = [
            "--providers.swarm.endpoint=unix:///run/shoal/api/docker.sock",
            "--providers.swarm.exposedbydefault=false",
            "--providers.swarm.refreshseconds=1",
            "--global.checknewversion=false",
            "--global.sendanonymoususage=false",
        ];
        lab.shoal("m1", [&run[..], &socket, &swarm].concat())?.success()?;
        let curl = ["curl", "-sS", "--fail", "--max-time", "3", "-H", "Host: web.example", "http://172.31.0.11:7000/"];
        let leads_to = |count: usize| {
            eventually(&format!("Traefik leads to {count} tasks"), SETTLE_TIMEOUT, || {
                let pages = (0..2 * count).map(|_| lab.exec("w1", curl)?.success());
                let seen = pages.collect::<anyhow::Result<BTreeSet<String>>>()?;
                ensure!(seen.len() == count, "{seen:?}");
                Ok(())
            })
        };
        leads_to(2)?;
        // The new daemon has a new socket in the same directory.
        lab.lab(["stop", "m1"])?.success()?;
        lab.lab(["start", "m1"])?.success()?;
        lab.shoal("m1", ["service", "scale", "web=3"])?.success()?;
        leads_to(3)
    })
}

/// Events as JSON, one on each line.
fn events(lab: &Lab, host: &str, from: [&str; 2]) -> anyhow::Result<Vec<Value>> {
    lab.shoal(host, ["events", "--until", "0", "--format", "json"].into_iter().chain(from))?.json::<Value>()
}

#[test]
fn events_continue_at_any_manager_without_a_gap() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 0 }, |lab| {
        lab.import("page")?;
        lab.shoal("m1", ["service", "create", "--name", "web", "--replicas", "2", "page", "serve"])?.success()?;
        let first = events(lab, "m1", ["--since", "10m"])?;
        let created = first.iter().find(|e| e["Type"] == "service").context("the service was created")?;
        let cursor = created["Index"].to_string();
        let before = events(lab, "m1", ["--after", &cursor])?;
        let tasks = before.iter().filter(|e| e["Type"] == "task" && e["Actor"]["Attributes"]["state.new"] == "running");
        ensure!(tasks.count() == 2, "{before:?}");

        // One that follows while its daemon restarts, and the leader ends.
        let heard = lab.dir("m2")?.join("heard").display().to_string();
        let follow = r#"setsid "$0" events --filter type=network --format '{{.Action}} {{.Actor.Attributes.name}}' >"$1" 2>&1 </dev/null &"#;
        let program = shoal_tests::built()?;
        let line = ["sh".as_ref(), "-c".as_ref(), follow.as_ref(), program.as_os_str(), heard.as_ref()];
        lab.exec("m2", line)?.success()?;
        let hears = |what: &str| {
            eventually(&format!("m2 hears {what:?}"), SETTLE_TIMEOUT, || {
                let all = fs::read_to_string(&heard)?;
                ensure!(all == what, "{all:?}");
                Ok(())
            })
        };
        eventually("m2 follows", SETTLE_TIMEOUT, || {
            lab.shoal("m2", ["network", "create", "-d", "overlay", "blue"])?;
            let all = fs::read_to_string(&heard)?;
            lab.shoal("m2", ["network", "rm", "blue"])?.success()?;
            ensure!(all.contains("create blue\n"), "{all:?}");
            Ok(())
        })?;
        // The last of these, so everything before it has arrived too.
        lab.shoal("m2", ["network", "create", "-d", "overlay", "mark"])?.success()?;
        let so_far = eventually("m2 has heard all", SETTLE_TIMEOUT, || {
            let all = fs::read_to_string(&heard)?;
            ensure!(all.ends_with("create mark\n"), "{all:?}");
            Ok(all)
        })?;

        lab.lab(["stop", "m2"])?.success()?;
        lab.shoal("m3", ["network", "create", "-d", "overlay", "green"])?.success()?;
        lab.lab(["start", "m2"])?.success()?;
        hears(&format!("{so_far}create green\n"))?;
        lab.lab(["kill", "m1"])?.success()?;
        eventually("there is a new leader", SETTLE_TIMEOUT, || {
            lab.shoal("m3", ["network", "create", "-d", "overlay", "red"])?.success()
        })?;
        hears(&format!("{so_far}create green\ncreate red\n"))?;

        let [m2, m3] = ["m2", "m3"].map(|host| events(lab, host, ["--after", &cursor]));
        let (m2, m3) = (m2?, m3?);
        ensure!(m3.starts_with(&before), "every manager tells the same: {m3:?} instead of {before:?}");
        ensure!(m2[..m2.len().min(m3.len())] == m3[..m2.len().min(m3.len())], "{m2:?} and {m3:?}");
        ensure!(m3.iter().any(|e| e["Actor"]["Attributes"]["name"] == "red"), "{m3:?}");
        Ok(())
    })
}
