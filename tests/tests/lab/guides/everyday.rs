//! Runs `docs/everyday.md` after the releases of the tutorial, on a laptop that reaches three servers through ssh.

use anyhow::{Context as _, ensure};
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::{collections::VecDeque, fs};

use super::{
    Guide, M1, SETTLE_TIMEOUT, shown,
    tutorial::{PRELUDE, SCRIPTS, configure_buildah},
};
use crate::lab::remote::laptop::{LAPTOP, Laptop};

const SERVERS: [&str; 3] = ["m1", "m2", "m3"];
/// Where `deploy/deps.sh` unpacks psql, as a pattern of the shell.
const CLIENTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/docker/usr/lib/postgresql/*/bin");
const VISIT: &str = "curl -sSf https://shop.example.com";
const KEY: &str = "shoal compose exec web cat /run/secrets/mail_key";

struct Reader<'l> {
    guide: Guide<'l>,
    laptop: Laptop<'l>,
}

impl<'l> Reader<'l> {
    fn after_the_tutorial(lab: &'l Lab) -> anyhow::Result<Self> {
        lab.shoal(LAPTOP, ["leave"])?.success()?;
        lab.shoal("m1", ["node", "rm", "--force", LAPTOP])?.success()?;
        let home = lab.dir(LAPTOP)?;
        let guide = Guide { lab, dir: home.join("shop"), blocks: VecDeque::new() };
        fs::create_dir(&guide.dir)?;
        configure_buildah(&home)?;
        // The tutorial's own test judges the certificates.
        fs::write(home.join(".curlrc"), format!("insecure\nconnect-to = \"::{M1}:\"\nnoproxy = *\n"))?;
        let mut this = Self { guide, laptop: Laptop::with_sshd_on(lab, &SERVERS)? };
        this.sh(&format!(
            "shoal context create prod ssh://m1 ssh://m2 ssh://m3; shoal context use prod
             {SCRIPTS}/tutorial-images.sh; shoal image upload postgres:17"
        ))?;
        this.guide.read("../tutorial")?;
        for block in std::mem::take(&mut this.guide.blocks) {
            if block.contains("shoal up") || block.contains("shoal stack rollback") {
                this.sh(&shown::detach(&block))?;
            }
        }
        this.guide.read("../everyday")?;
        Ok(this)
    }

    fn sh(&self, commands: &str) -> anyhow::Result<String> {
        let dir = self.guide.dir.display();
        let line = format!(
            "set -e; cd '{dir}'; {PRELUDE} TMPDIR=$PWD/.. PATH=$(echo {CLIENTS}):$PATH; unset COMPOSE_PROJECT_NAME\n{commands}"
        );
        shown::check(commands, self.laptop.sh(&line)?)?.success().with_context(|| commands.to_owned())
    }

    fn says(&self, commands: &str, part: &str) -> anyhow::Result<()> {
        let said = self.sh(commands)?;
        ensure!(said.contains(part), "expected {part:?} from {commands}: {said}");
        Ok(())
    }

    fn block(&mut self) -> anyhow::Result<String> {
        self.guide.blocks.pop_front().context("the page has no further block")
    }

    /// Runs the next block, and then `judge`.
    fn next(&mut self, judge: &str, part: &str) -> anyhow::Result<()> {
        let block = self.block()?;
        self.says(&format!("{block}{judge}"), part)
    }

    /// Starts the next block in the background. It ends with the lab at the latest.
    fn start(&mut self, log: &str) -> anyhow::Result<()> {
        let block = shown::detach(&self.block()?);
        self.sh(&format!("({block}) >../{log} 2>&1 &")).map(drop)
    }

    fn await_in(&self, log: &str, part: &str) -> anyhow::Result<()> {
        eventually("the block has printed its result", SETTLE_TIMEOUT, || self.says(&format!("cat ../{log}"), part))
    }
}

#[test]
fn slow_the_everyday_tasks_work_from_a_laptop() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 1 }, |lab| {
        let mut user = Reader::after_the_tutorial(lab)?;
        user.next(VISIT, "Visit 4,")?;
        let shell = user.block()?;
        user.says(&format!("echo 'cat /run/secrets/mail_key' | {shell}"), "first-key")?;

        user.sh("shoal compose exec db psql -U postgres -c 'alter table visits drop column client'")?;
        user.next(VISIT, "Visit 5,").context("the one-off command brings the column back")?;
        user.next("cat copy.sql", "teapot\nkettle\n")?;
        user.start("tunnel")?;
        user.await_in("tunnel", "leads to port 5432")?;
        user.next("", "teapot")?;
        user.next("", "5 visits so far")?;
        user.next("", "second-key")?;

        user.sh("echo 'alter sequence visits_id_seq increment by 100;' >>schema.sql")?;
        user.next("", "Visit 1,")?;
        user.says("curl -sSf https://staging.example.com", "Visit 101,").context("staging runs its own migration")?;
        user.next(VISIT, "Visit 6,")?;
        user.next("", "mail_key")?;
        user.next(KEY, "first-key")?;

        user.start("reboots")?;
        let mut left = Vec::from(SERVERS);
        while !left.is_empty() {
            let rebooted = eventually("a further server is told to reboot", SETTLE_TIMEOUT, || {
                for host in &left {
                    if user.laptop.reboot_if_asked(host)? {
                        return Ok(*host);
                    }
                }
                anyhow::bail!("{}", user.sh("cat ../reboots")?)
            })?;
            left.retain(|host| *host != rebooted);
        }
        user.await_in("reboots", "Visit 7,")?;
        user.guide.end()
    })
}
