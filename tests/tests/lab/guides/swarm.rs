//! The guide from Swarm to Shoal, beside a real Swarm.

use std::{env, fs};

use anyhow::{Context as _, ensure};
use shoal_tests::{Shape, eventually, in_lab, runtimes::Docker};

use super::{Guide, M1, SETTLE_TIMEOUT};

/// Here Shoal has the usual ports.
const INIT: &str = "docker swarm init --listen-addr 0.0.0.0:2378 --data-path-port 4790";
/// The beginnings of commands that run in the database's container.
const IN_SWARM: &str = "docker exec $(docker ps -q -f name=shop_db)";
const IN_SHOAL: &str = "shoal exec shop_db.1";

const STACK: &str = r#"version: "3.8"
services:
  web:
    image: page
    command: [sh, -c, 'echo "$$PRICE{{.Service.Name}}" > /www/price; exec serve']
    environment: {PRICE: "5$$"}
    # The ingress of Swarm needs IPVS, which not every kernel has.
    ports: [{published: 8080, target: 80, mode: host}]
    networks: {default: {aliases: [till]}, Proxy: }
    secrets: [{source: key, target: key.bin, mode: 0440}]
    configs: [motd]
    stop_grace_period: 1500ms
    healthcheck: {test: [CMD, "true"], interval: 1s}
    deploy:
      labels: {team: a b}
      placement: {constraints: [node.labels.disk==ssd]}
      resources: {limits: {cpus: "0.5", memory: 64M}}
      update_config: {parallelism: 2, monitor: 1s}
  db: {image: page, command: idle, volumes: [data:/data], stop_grace_period: 1s}
networks:
  Proxy: {external: true}
volumes:
  data:
secrets:
  key: {file: key}
configs:
  motd: {file: motd}
"#;

#[test]
fn a_stack_moves_from_swarm_with_its_secret_its_data_and_its_port() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        let docker = Docker::on(lab, "m1", "")?;
        docker.run(["tag", "page", "busybox"])?.success()?;
        lab.import("page")?;
        let mut guide = Guide::open(lab, "swarm")?;
        let key: Vec<u8> = (0..=255).cycle().take(100_000).collect();
        for (name, content) in [("stack.yml", STACK.as_bytes()), ("key", &key), ("motd", b"hello")] {
            fs::write(guide.dir.join(name), content)?;
        }
        let swarm = format!(
            "{INIT} --advertise-addr {M1}
             docker node update --label-add disk=ssd m1; docker network create -d overlay Proxy
             docker stack deploy --resolve-image never -c stack.yml shop"
        );
        guide.sh("m1", &swarm)?.success()?;
        // So no two networks become one when their names get lower case.
        ensure!(docker.run(["network", "create", "-d", "overlay", "proxy"])?.failure(1)?.contains("name"));
        let serves = |guide: &Guide<'_>, what: &str, name: &str| {
            eventually(what, SETTLE_TIMEOUT, || {
                let page =
                    guide.sh("m1", &format!("curl -sSf -m 3 http://{M1}:8080/price http://{M1}:8080/"))?.success()?;
                ensure!(page.contains("shop_web-1") == (name == "shoal"), "{page}");
                ensure!(page.starts_with("5${{.Service.Name}}\n"), "Swarm expands no template in a command: {page}");
                Ok(())
            })
        };
        serves(&guide, "Swarm serves", "docker")?;
        let write = format!("{IN_SWARM} sh -c 'echo rows > /data/rows; chown 70:71 /data/rows'");
        eventually("the data is written", SETTLE_TIMEOUT, || guide.sh("m1", &write)?.success())?;

        let report = guide.next("m1", "")?;
        ensure!(report.contains("shop_data on m1"), "{report}");
        ensure!(docker.run(["service", "ls", "-q"])?.success()?.lines().count() == 2, "the reader of secrets is gone");
        for _ in 0..4 {
            guide.next("m1", "")?;
        }
        serves(&guide, "Shoal serves", "shoal")?;
        let look = "shoal exec shop_web.1 cat /run/secrets/key.bin | cmp - key; shoal exec shop_web.1 cat /motd
                    shoal exec shop_db.1 sh -c 'cat /data/rows; stat -c %u:%g /data/rows'";
        ensure!(guide.sh("m1", look)?.success()? == "hellorows\n70:71\n");
        let spec = "shoal service inspect --format '{{json .Spec}}' shop_web";
        let moved = guide.sh("m1", spec)?.success()?;
        for part in ["till", "\"team\":\"a b\"", "500000000", "67108864", "1500000000", "\"Parallelism\":2"] {
            ensure!(moved.contains(part), "{part}: {moved}");
        }

        guide.next("m1", "")?;
        serves(&guide, "Swarm serves again", "docker")?;
        let plugin = "docker service create -d --no-resolve-image --replicas 0 --name ebs --mount src=v,dst=/v,volume-driver=ebs page";
        let refused = guide.sh("m1", &format!("{plugin}; shoal import swarm -o again >&2"))?.failure(1)?;
        ensure!(refused.contains("volume v needs the plugin"), "{refused}");
        guide.end()
    })
}

const POSTGRES_STACK: &str = r#"version: "3.8"
services:
  web: {image: page, command: serve, ports: ["8080:80"], stop_grace_period: 1s}
  db: {image: "localhost/postgres:1", volumes: [data:/data]}
volumes:
  data:
"#;

const FILL: &str = "create table rows as select n, md5(random()::text) as text from generate_series(1, 10000) n";
const SUM: &str = "select count(*), md5(string_agg(text, chr(10) order by n)) from rows";

#[test]
#[ignore = "needs an image of PostgreSQL: tests/scripts/from-swarm.sh"]
fn postgres_moves_from_a_worker_of_swarm_with_its_rows_and_owners() -> anyhow::Result<()> {
    let archive = env::var("SHOAL_TEST_POSTGRES").context("run tests/scripts/from-swarm.sh")?;
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        let (manager, worker) = (Docker::on(lab, "m1", "")?, Docker::on(lab, "w2", "")?);
        worker.run(["load", "-i", &archive])?.success()?;
        lab.import("page")?;
        let mut guide = Guide::open(lab, "swarm")?;
        fs::write(guide.dir.join("stack.yml"), POSTGRES_STACK)?;
        // No constraint says where the data is.
        guide.sh("m1", &format!("{INIT} --advertise-addr {M1} --availability pause"))?.success()?;
        let token = manager.run(["swarm", "join-token", "-q", "worker"])?.success()?;
        let join = format!("docker swarm join --listen-addr 0.0.0.0:2378 --token {} {M1}:2378", token.trim());
        guide.sh("w2", &join)?.success()?;
        guide.sh("m1", "docker stack deploy --resolve-image never -c stack.yml shop")?.success()?;

        let sql = |guide: &Guide<'_>, host: &str, exec: &str, query: &str| {
            let psql = format!("{exec} sh -c '/usr/lib/postgresql/*/bin/psql -h 127.0.0.1 -Atc \"$0\"' '{query}'");
            eventually("PostgreSQL answers", SETTLE_TIMEOUT, || guide.sh(host, &psql)?.success())
        };
        sql(&guide, "w2", IN_SWARM, FILL)?;
        let rows = sql(&guide, "w2", IN_SWARM, SUM)?;
        ensure!(rows.starts_with("10000|"), "{rows}");

        let report = guide.next("m1", "")?;
        ensure!(report.contains("shop_data on w2"), "{report}");
        for host in ["m1", "w2", "w2"] {
            guide.next(host, "")?;
        }
        let files = |runtime: &str| {
            let dir = format!("\"$({runtime} volume inspect -f '{{{{.Mountpoint}}}}' shop_data)\"");
            guide.sh("w2", &format!("cd {dir}; find . -printf '%p %U:%G %m\\n' | sort"))?.success()
        };
        let (old, new) = (files("docker")?, files("shoal")?);
        ensure!(old.contains("./PG_VERSION ") && !old.contains(" 0:0 "), "not the files of a database: {old}");
        ensure!(new == old, "{new}\ninstead of\n{old}");

        guide.sh("m1", &format!("shoal image load --all-nodes -i '{archive}'"))?.success()?;
        // The scheduler would rather take any other host.
        let busy = "shoal service create -q --name busy --replicas 3 --constraint node.hostname==w2 page idle";
        guide.sh("m1", busy)?.success()?;
        guide.next("m1", "")?;
        ensure!(sql(&guide, "m1", IN_SHOAL, SUM)? == rows);
        let hosts = guide.sh("m1", "shoal service ps --format {{.Node}} shop_db")?.success()?;
        ensure!(hosts == "w2\n", "{hosts}");
        let log = guide.sh("m1", "shoal service logs shop_db 2>&1")?.success()?;
        ensure!(log.contains("database system was shut down at"), "it was copied before it had stopped: {log}");
        // Also on the hosts where Swarm had this port.
        for host in lab.hosts() {
            let address = lab.shoal("m1", ["node", "inspect", "--format", "{{.Status.Addr}}", host])?.success()?;
            let fetch = format!("curl -sSf -m 3 http://{}:8080/ | grep shop_web-1", address.trim());
            eventually("Shoal serves", SETTLE_TIMEOUT, || guide.sh("w1", &fetch)?.success())?;
        }

        sql(&guide, "m1", IN_SHOAL, "delete from rows")?;
        guide.next("m1", "")?;
        ensure!(sql(&guide, "w2", IN_SWARM, SUM)? == rows, "Swarm has the data as it was before the move");
        guide.end()
    })
}
