//! Good and bad releases of a site under gunicorn. Their judge is a client that never stops.

use anyhow::{Context as _, ensure};
use shoal_tests::{Lab, Output, Shape, eventually, in_lab};
use std::{
    collections::BTreeSet,
    fs,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The containers get this machine's Python. `HEALTH` and `DIR` are replaced.
const COMPOSE: &str = r#"
name: shop
x-usual: &usual {image: page, stop_grace_period: 2s, environment: [RELEASE]}
services:
  migrate:
    <<: *usual
    command: [sh, -c, 'echo $$RELEASE >>/log/migrations; [ $$RELEASE != migration ] || { echo no such column; exit 1; }']
    volumes: [{type: bind, source: DIR, target: /log, bind: {x-shoal-data: none}}]
  worker: {<<: *usual, command: idle, depends_on: {migrate: {condition: service_completed_successfully}}}
  web:
    <<: *usual
    command: /usr/bin/python3 -B -m gunicorn --bind :80 --chdir /app --graceful-timeout 1 app:site
    volumes: ["./app:/app:ro", "/usr:/usr:ro", "/lib:/lib:ro", "/lib64:/lib64:ro"]
    x-shoal-routes: ["shop.test:80"]
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {replicas: 3}
    HEALTH
"#;

const APP: &str = r#"
import os, threading, time
release = os.environ['RELEASE']
if release == 'import':
    time.sleep(7)
    import missing_module
if release == 'late':
    # After this exit code of a worker, gunicorn gives up.
    threading.Timer(7, lambda: [print('the pool is exhausted', flush=True), os._exit(3)]).start()

def site(request, start):
    path = request['PATH_INFO']
    fails = path == '/broken' or release == 'errors' or (release, path) == ('cart', '/cart')
    start('500 Error' if fails else '200 OK', [])
    return [b'failed\n' if fails else release.encode() + b'\n']
"#;

struct Shop<'l>(&'l Lab);

impl Shop<'_> {
    fn open<'l>(lab: &'l Lab, health: &str) -> anyhow::Result<Shop<'l>> {
        lab.import("page")?;
        let dir = lab.dir("m1")?.join("shop");
        fs::create_dir_all(dir.join("app"))?;
        fs::write(dir.join("app/app.py"), APP)?;
        fs::write(dir.join("compose.yaml"), COMPOSE.replace("HEALTH", health).replace("DIR", &dir.to_string_lossy()))?;
        let shop = Shop(lab);
        shop.up("one")?.success()?;
        shop.runs("one").map(|()| shop)
    }

    fn sh(&self, line: &str) -> anyhow::Result<Output> {
        self.0.exec("m1", ["sh", "-c", &format!("cd '{}/shop'; {line}", self.0.dir("m1")?.display())])
    }

    fn up(&self, release: &str) -> anyhow::Result<Output> {
        self.sh(&format!("RELEASE={release} shoal up --resolve-image never"))
    }

    /// The different answers to 20 requests.
    fn answers(&self, path: &str) -> anyhow::Result<BTreeSet<String>> {
        let curl = format!("curl -sS -m 20 --rate 50/s -H 'Host: shop.test' 'http://172.31.0.11{path}?[1-20]'");
        Ok(self.0.at_switch(["sh", "-c", &curl])?.success()?.lines().map(str::to_owned).collect())
    }

    fn runs(&self, release: &str) -> anyhow::Result<()> {
        eventually(release, SETTLE_TIMEOUT, || {
            let mut seen = self.answers("/")?;
            seen.insert(self.sh("shoal exec shop_worker.1 sh -c 'echo $RELEASE'")?.success()?.trim().to_owned());
            ensure!(seen == [release.to_owned()].into(), "{seen:?}");
            Ok(())
        })
    }

    /// Returns what `up` has said, and all that a client of `path` has seen meanwhile.
    fn release(&self, release: &str, path: &str) -> anyhow::Result<(Output, BTreeSet<String>)> {
        let ends = AtomicBool::new(false);
        thread::scope(|scope| {
            let client = scope.spawn(|| {
                let mut seen = BTreeSet::new();
                while !ends.load(Ordering::Relaxed) {
                    seen.extend(self.answers(path)?);
                }
                anyhow::Ok(seen)
            });
            let said = self.up(release);
            ends.store(true, Ordering::Relaxed);
            Ok((said?, client.join().ok().context("the client has panicked")??))
        })
    }

    /// The release fails for this reason, and the first one runs afterwards. Returns what the client has seen.
    fn refuses(&self, release: &str, path: &str, why: &str) -> anyhow::Result<Vec<String>> {
        let (said, seen) = self.release(release, path)?;
        let said = said.failure(5).context(release.to_owned())?;
        ensure!(said.contains(why) && said.contains("shop_worker has gone back"), "{said}");
        self.runs("one").map(|()| Vec::from_iter(seen))
    }
}

#[test]
fn a_release_that_never_answers_rightly_gets_no_visitor() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        let shop = Shop::open(lab, "")?;
        for (release, why) in
            [("import", "missing_module"), ("migration", "no such column"), ("errors", "answers with 500")]
        {
            let seen = shop.refuses(release, "/", why)?;
            ensure!(seen == ["one"], "{release}: {seen:?}");
        }
        // A release that its user has stopped waiting for is nothing to go back to.
        shop.sh("RELEASE=errors shoal up --resolve-image never --timeout 6s")?.failure(5)?;
        shop.up("import")?.failure(5)?;
        ensure!(shop.answers("/")? == ["one".to_owned()].into());
        // Scripts run this after a failure, and it must not go back once more.
        shop.sh("shoal stack rollback shop")?.success()?;
        shop.runs("one")?;
        let migrations = shop.sh("grep -c migration migrations")?.success()?;
        ensure!(migrations == "1\n", "the failed migration has run {migrations} times");
        Ok(())
    })
}

#[test]
fn evidence_counts_until_the_update_has_ended_and_no_visitor_can_forge_it() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        let shop = Shop::open(lab, "healthcheck: {test: [CMD, wget, -qO-, 'http://127.0.0.1/']}")?;
        shop.refuses("late", "/", "the pool is exhausted")?;
        shop.refuses("cart", "/cart", "at the old tasks")?;
        let moved = "sed s/shop.test:80/shop.test:81/ compose.yaml >moved.yaml; RELEASE=one shoal up -f moved.yaml --resolve-image never";
        ensure!(shop.sh(moved)?.failure(5)?.contains("https://shop.test/ does not answer"));
        shop.runs("one")?;
        shop.release("two", "/broken")?.0.success()?;
        eventually("doctor finds the failing requests", SETTLE_TIMEOUT, || {
            shop.answers("/broken")?;
            shop.sh("shoal doctor | grep RouteFailing")?.success()
        })?;
        ensure!(shop.sh("shoal trace http://shop.test/broken")?.stdout.contains("RouteFailing"));
        shop.runs("two")
    })
}
