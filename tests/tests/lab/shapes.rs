//! Docker's API answers as Docker Engine does. `shapes/shapes.py` makes the same calls to both, `shapes/docker.txt` has
//! Docker's answers, and `shapes/differences.txt` has the differences with their reasons.

use anyhow::ensure;
use shoal_tests::{Lab, Shape, eventually, image, in_lab, runtimes::Docker};
use std::{fs, time::Duration};

const DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lab/shapes");
const SOCKET: &str = "/run/shoal/api/docker.sock";

fn shapes(lab: &Lab, verb: &str, socket: &str) -> anyhow::Result<String> {
    let tar = lab.dir("m1")?.join("shapes.tar");
    image::write(&tar)?;
    let (script, tar) = (format!("{DIR}/shapes.py"), tar.display().to_string());
    lab.exec("m1", ["timeout", "300", "/usr/bin/python3", &script, verb, socket, &tar])?.success()
}

#[test]
fn answers_and_events_have_the_shapes_that_docker_gave() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        let settings = format!("docker-api = \"unix://{SOCKET}\"\ndocker-api-write = true\n");
        fs::write(lab.dir("m1")?.join("daemon.toml"), settings)?;
        lab.lab(["stop", "m1"])?.success()?;
        lab.lab(["start", "m1"])?.success()?;
        let nodes = ["curl", "-sS", "--fail", "--unix-socket", SOCKET, "http://docker/nodes"];
        eventually("the API answers", Duration::from_secs(30), || lab.exec("m1", nodes)?.success())?;
        let said = shapes(lab, "compare", SOCKET)?;
        ensure!(said.contains("have stated differences"), "{said}");
        Ok(())
    })
}

#[test]
#[ignore = "writes docker.txt: tests/scripts/shapes.sh"]
fn docker_is_recorded() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        let init = "swarm init --listen-addr 0.0.0.0:2378 --data-path-port 4790 --advertise-addr 172.31.0.11";
        Docker::on(lab, "m1", "")?.run(init.split(' '))?.success()?;
        Ok(fs::write(format!("{DIR}/docker.txt"), shapes(lab, "record", "/run/docker.sock")?)?)
    })
}
