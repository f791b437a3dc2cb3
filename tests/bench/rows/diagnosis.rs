//! Measures `doctor`, a scrape and the page on a manager of a large cluster.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use shoal_tests::{built, eventually};

use crate::{
    args::Size,
    hosts::{Hosts, Whole},
    stage::Stage,
    stats::median,
    table::Table,
};

const ROUNDS: usize = 5;
const START_TIMEOUT: Duration = Duration::from_secs(60);
const PICTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/bench/picture.py");

pub(super) fn run(sizes: &[Size]) -> anyhow::Result<()> {
    let stage = Stage::new()?;
    let lab = &stage.lab;
    fs::write(lab.dir("m1")?.join("daemon.toml"), "metrics-listen = \"127.0.0.1:9323\"\n")?;
    lab.lab(["stop", "m1"])?.success()?;
    lab.lab(["start", "m1"])?.success()?;
    eventually("m1 is back", START_TIMEOUT, || lab.shoal("m1", ["node", "ls"])?.success())?;
    let mut hosts = Hosts::new(&stage)?;
    let title = "diagnosis: seconds on one manager, medians; the picture is Chromium's, from the link to the drawn map";
    let table = Table::begin(title, &["hosts", "tasks", "node ls", "doctor", "scrape", "picture"]);
    for size in sizes {
        hosts.grow_to(size.count)?;
        let cluster = stage.cluster(stage.leader()?);
        let services = cluster.create_services(size.load())?;
        hosts.whole(Whole { running: size.load(), endpoints: 0 }, Instant::now())?;
        let time = |line: &str| {
            let once = |_| {
                let begun = Instant::now();
                lab.exec("m1", ["sh", "-c", line])?.success().map(|_| begun.elapsed().as_secs_f64())
            };
            anyhow::Ok(median(&(0..ROUNDS).map(once).collect::<anyhow::Result<Vec<_>>>()?))
        };
        let (list, doctor) = (time("shoal node ls >/dev/null")?, time("shoal doctor >/dev/null || [ $? -ge 9 ]")?);
        let scrape = time("curl -fsS http://127.0.0.1:9323/metrics >/dev/null")?;
        table.row(&[hosts.len() as f64, size.load() as f64, list, doctor, scrape, picture(&stage)?]);
        services.iter().try_for_each(|service| cluster.remove_service(service))?;
        hosts.whole(Whole { running: 0, endpoints: 0 }, Instant::now())?;
    }
    drop(hosts);
    stage.end()
}

fn picture(stage: &Stage) -> anyhow::Result<f64> {
    let socket = stage.lab.dir("m1")?.join("shoal.sock");
    let mut ui =
        Command::new(built()?).arg("-H").arg(socket).arg("ui").stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let link = ui.stdout.take().and_then(|out| BufReader::new(out).lines().next()?.ok());
    let timed = link.map(|link| Command::new("/usr/bin/python3").args([PICTURE, &link]).output());
    ui.kill()?;
    ui.wait()?;
    let timed = timed.context("shoal ui has printed no link")??;
    ensure!(timed.status.success(), "{}", String::from_utf8_lossy(&timed.stderr));
    let seconds: Result<Vec<f64>, _> = String::from_utf8(timed.stdout)?.lines().map(str::parse).collect();
    Ok(median(&seconds?))
}
