//! Runs the pages of `docs/guides`: their files are written, and their commands run, as they stand there.
//! A `text` block has lines that the commands above it must print.

mod api;
mod balancer;
mod everyday;
mod gateway;
mod kubernetes;
mod network;
mod postgres;
mod readme;
mod shown;
mod swarm;
mod tutorial;
mod vpn;

use std::{
    collections::VecDeque,
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use serde_json::json;
use shoal_tests::{Lab, Output, Shape, eventually, image, in_lab, runtimes::newer};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
const SHAPE: Shape = Shape { managers: 1, workers: 1 };
const M1: &str = "172.31.0.11";

struct Guide<'l> {
    lab: &'l Lab,
    dir: PathBuf,
    /// The blocks of commands that have not run yet.
    blocks: VecDeque<String>,
}

impl<'l> Guide<'l> {
    fn open(lab: &'l Lab, name: &str) -> anyhow::Result<Self> {
        let mut guide = Self { lab, dir: lab.dir("m1")?.join(name.trim_start_matches("../")), blocks: VecDeque::new() };
        fs::create_dir(&guide.dir)?;
        guide.read(name)?;
        Ok(guide)
    }

    /// Adds the files and the commands of a page.
    fn read(&mut self, name: &str) -> anyhow::Result<()> {
        let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../docs/guides/{name}.md")))?;
        for block in text.split("```").skip(1).step_by(2) {
            match block.split_once('\n').context("a block has lines")? {
                ("sh", commands) => self.blocks.push_back(commands.to_owned()),
                ("text", lines) => self.blocks.back_mut().into_iter().for_each(|it| shown::attach(it, lines)),
                ("console", _) => {}
                (head, content) => fs::write(self.dir.join(head.split('"').nth(1).context("a title")?), content)?,
            }
        }
        Ok(())
    }

    fn sh(&self, host: &str, commands: &str) -> anyhow::Result<Output> {
        let script = format!("cd '{}'; export TMPDIR=$PWD\n{commands}", self.dir.display());
        shown::check(commands, self.lab.exec(host, ["sh", "-ec", &script])?)
    }

    /// Runs the next block after `prelude`, and returns its output.
    fn next(&mut self, host: &str, prelude: &str) -> anyhow::Result<String> {
        let block = self.blocks.pop_front().context("the guide has no further block")?;
        self.sh(host, &format!("{prelude}\n{block}"))?.success().context(block)
    }

    fn end(self) -> anyhow::Result<()> {
        ensure!(self.blocks.is_empty(), "these did not run: {:?}", self.blocks);
        Ok(())
    }

    /// Imports an image of a program of this machine, its libraries, and what is in the directory `root` already.
    fn import(&self, reference: &str, program: &str, changes: &str) -> anyhow::Result<()> {
        let pack = format!(
            "mkdir -p root/bin; cp {program} root/bin/; cp -L --parents -t root /lib*/ld-linux*.so.[0-9] $(ldd {program} | grep -o '=> /[^ ]*' | cut -c4-)
             tar -C root -cf program.tar ."
        );
        self.sh("m1", &pack)?.success()?;
        let import = format!("shoal image import {changes} program.tar {reference}");
        self.lab.hosts().try_for_each(|host| self.sh(host, &import)?.success().map(drop))
    }
}

#[test]
fn a_pipeline_deploys_with_a_token_and_a_registry_runs_as_a_service() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        let mut guide = Guide::open(lab, "registry")?;
        let settings = json!({"version": "0.1", "storage": {"filesystem": {"rootdirectory": "/var/lib/registry"}}, "http": {"addr": ":5000"}});
        fs::create_dir(guide.dir.join("root"))?;
        fs::write(guide.dir.join("root/config.yml"), settings.to_string())?;
        guide.import(
            "registry:2",
            "$(command -v docker-registry)",
            r#"-c 'CMD ["/bin/docker-registry", "serve", "/config.yml"]'"#,
        )?;
        image::write(&guide.dir.join("page.tar"))?;
        let save =
            r#"shoal image import -c 'CMD ["idle"]' page.tar app:1; shoal save -o app.tar app:1; shoal rmi app:1"#;
        guide.sh("m1", save)?.success()?;
        guide.next("m1", "")?;
        guide.next("m1", "")?;
        ensure!(guide.sh("m1", "shoal service ls -f name=app")?.success()?.contains("2/2"));
        guide.end()?;

        let mut guide = Guide::open(lab, "ci")?;
        let token = guide.next("m1", "")?.lines().last().context("a token")?.to_owned();
        let job =
            |image| format!("unset SHOAL_HOST; export SHOAL_TOKEN={token} MANAGERS=tls://{M1} API_KEY=k IMAGE={image}");
        let deploy = guide.blocks[0].clone();
        guide.next("w1", &job("127.0.0.1:5000/app:1"))?;
        lab.import_with("broken", &[r#"CMD ["false"]"#])?;
        guide.sh("w1", &format!("{}\n{deploy}", job("broken")))?.failure(5)?;
        ensure!(guide.next("m1", "")?.matches("DeployStack").count() == 2);
        guide.end()
    })
}

#[test]
#[ignore = "needs Traefik: tests/scripts/newer.sh"]
fn traefik_gets_a_certificate_by_acme_and_an_update_loses_no_request() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        let mut guide = Guide::open(lab, "https")?;
        let pebble = json!({"pebble": {
            "listenAddress": ":14000", "managementListenAddress": "127.0.0.1:15000", "httpPort": 80, "tlsPort": 443,
            "certificate": "root/pebble.pem", "privateKey": "pebble.key",
        }});
        fs::write(guide.dir.join("pebble.json"), pebble.to_string())?;
        // They end with their host.
        let authority = format!(
            "mkdir root; openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=pebble -addext subjectAltName=IP:{M1},IP:127.0.0.1 \
                 -keyout pebble.key -out root/pebble.pem
             pebble-challtestsrv -defaultIPv4 {M1} -defaultIPv6 '' -dns01 127.0.0.1:8053 -http01 '' -https01 '' -tlsalpn01 '' \
                 -management 127.0.0.1:8055 >dns.log 2>&1 &
             PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config pebble.json -dnsserver 127.0.0.1:8053 >pebble.log 2>&1 &"
        );
        guide.sh("m1", &authority)?.success()?;
        let root = "curl -sSf --cacert root/pebble.pem -o issuer.pem https://127.0.0.1:15000/roots/0";
        eventually("the CA answers", SETTLE_TIMEOUT, || guide.sh("m1", root)?.success())?;
        let changes = r#"-c 'ENTRYPOINT ["/bin/traefik"]' -c 'ENV LEGO_CA_CERTIFICATES=/pebble.pem'"#;
        guide.import("traefik:v3", &newer("traefik")?.display().to_string(), changes)?;
        lab.import_with("page", &[r#"CMD ["serve"]"#, "ENV LINGER=1"])?;
        let variables = format!(
            "export EMAIL=ops@shop.example DOMAIN=shop.example IMAGE=page ACME_DIRECTORY=https://{M1}:14000/dir"
        );
        guide.next("m1", &variables)?;
        let curl = format!(
            "curl -sSf -m 10 --cacert {}/issuer.pem --resolve shop.example:443:{M1} https://shop.example/",
            guide.dir.display()
        );
        let fetch = || lab.exec("w1", ["sh", "-c", &curl])?.success();
        eventually("the shop has a certificate of the CA", SETTLE_TIMEOUT, fetch)?;
        let ends = AtomicBool::new(false);
        thread::scope(|scope| {
            let client = scope.spawn(|| {
                while !ends.load(Ordering::Relaxed) {
                    fetch()?;
                }
                fetch().map(drop)
            });
            let updated = guide.next("m1", "");
            ends.store(true, Ordering::Relaxed);
            updated.and(client.join().map_err(|_| anyhow::anyhow!("the client has panicked"))?)
        })?;
        guide.end()
    })
}
