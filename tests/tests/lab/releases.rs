//! Good and bad releases of a site under gunicorn or Node. Their judge is a client that never stops.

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

/// The containers get this machine's programs. `SERVER`, `HEALTH` and `DIR` are replaced.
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
    command: SERVER
    volumes: ["./app:/app:ro", "/usr:/usr:ro", "/lib:/lib:ro", "/lib64:/lib64:ro"]
    x-shoal-routes: ["shop.test:80"]
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {replicas: 3, resources: {limits: {memory: 200m}}, update_config: {x-shoal-timeout: "${TIMEOUT:-10m}"}}
    HEALTH
"#;

const GUNICORN: &str = "/usr/bin/python3 -B -m gunicorn --bind :80 --chdir /app --graceful-timeout 1 app:site";
const NODE: &str = "/usr/local/lib/node-26/node /app/app.js";
const HEALTH: &str = "healthcheck: {test: [CMD, wget, -qO-, 'http://127.0.0.1/']}";

const APP_JS: &str = r#"
const release = process.env.RELEASE;
if (release === 'exits') throw new Error('no such setting');
if (release === 'import') setTimeout(() => require('missing_module'), 7000);
if (release === 'late') setTimeout(() => { throw new Error('the pool is exhausted'); }, 7000);
const server = require('http').createServer((request, answer) => {
  if (release === 'import' || release === 'hangs') return;
  for (const all = []; release === 'memory'; ) all.push(Buffer.alloc(1 << 24, 1));
  if (release.startsWith('gone') && request.url.split('?')[0] === '/') return answer.writeHead(404).end('not found\n');
  const fails = request.url.startsWith('/broken') || release === 'errors' || (release === 'cart' && request.url.startsWith('/cart'));
  answer.writeHead(fails ? 500 : 200).end(fails ? 'failed\n' : `${release}\n`);
}).listen(80);
process.on('SIGTERM', () => server.close(() => process.exit()));
"#;

const APP_PY: &str = r#"
import os, threading, time
release = os.environ['RELEASE']
if release == 'exits':
    raise KeyError('no such setting')
if release == 'hangs':
    time.sleep(1000)
if release == 'memory':
    cache = b'x' * (1 << 29)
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
    fn write<'l>(lab: &'l Lab, file: &str) -> anyhow::Result<Shop<'l>> {
        lab.import("page")?;
        let dir = lab.dir("m1")?.join("shop");
        fs::create_dir_all(dir.join("app"))?;
        fs::write(dir.join("app/app.py"), APP_PY)?;
        fs::write(dir.join("app/app.js"), APP_JS)?;
        fs::write(dir.join("compose.yaml"), file.replace("DIR", &dir.to_string_lossy()))?;
        Ok(Shop(lab))
    }

    fn open<'l>(lab: &'l Lab, server: &str, health: &str) -> anyhow::Result<Shop<'l>> {
        let shop = Shop::write(lab, &COMPOSE.replace("SERVER", server).replace("HEALTH", health))?;
        shop.up("one")?.success()?;
        shop.runs("one").map(|()| shop)
    }

    fn sh(&self, line: &str) -> anyhow::Result<Output> {
        self.0.exec("m1", ["sh", "-c", &format!("cd '{}/shop'; {line}", self.0.dir("m1")?.display())])
    }

    fn up(&self, release: &str) -> anyhow::Result<Output> {
        let timeout = if release == "hangs" { "20s" } else { "10m" };
        self.sh(&format!("RELEASE={release} TIMEOUT={timeout} shoal up --resolve-image never"))
    }

    /// The different answers to 20 requests. A request without a whole answer counts with curl's message.
    fn answers(&self, path: &str) -> anyhow::Result<BTreeSet<String>> {
        let curl = format!("curl -sS -m 20 --rate 50/s -H 'Host: shop.test' 'http://172.31.0.11{path}?[1-20]' 2>&1");
        Ok(self.0.at_switch(["sh", "-c", &curl])?.stdout.lines().map(str::to_owned).collect())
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
        self.visited(&[path], || self.up(release))
    }

    fn visited(
        &self,
        paths: &[&str],
        act: impl FnOnce() -> anyhow::Result<Output>,
    ) -> anyhow::Result<(Output, BTreeSet<String>)> {
        let ends = AtomicBool::new(false);
        thread::scope(|scope| {
            let client = scope.spawn(|| {
                let mut seen = BTreeSet::new();
                while !ends.load(Ordering::Relaxed) {
                    paths.iter().try_for_each(|path| self.answers(path).map(|answers| seen.extend(answers)))?;
                }
                anyhow::Ok(seen)
            });
            let said = act();
            ends.store(true, Ordering::Relaxed);
            Ok((said?, client.join().ok().context("the client has panicked")??))
        })
    }

    /// The release fails for this reason, and the first one runs afterwards. Returns what the client has seen.
    fn refuses(&self, release: &str, path: &str, why: &str) -> anyhow::Result<Vec<String>> {
        let (said, seen) = self.release(release, path)?;
        let said = said.failure(5).context(release.to_owned())?;
        ensure!(said.contains(why) && said.contains("shop_worker was rolled back"), "{said}");
        self.runs("one").map(|()| Vec::from_iter(seen))
    }
}

#[test]
fn a_release_that_never_answers_rightly_gets_no_visitor() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        let shop = Shop::open(lab, GUNICORN, "")?;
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
        let shop = Shop::open(lab, GUNICORN, HEALTH)?;
        shop.refuses("late", "/", "the pool is exhausted")?;
        shop.refuses("cart", "/cart", "at the old tasks")?;
        let moved = "sed s/shop.test:80/shop.test:81/ compose.yaml >moved.yaml; RELEASE=one COMPOSE_FILE=moved.yaml shoal up --resolve-image never";
        ensure!(shop.sh(moved)?.failure(5)?.contains("https://shop.test/ does not answer"));
        shop.runs("one")?;
        shop.release("two", "/broken")?.0.success()?;
        eventually("doctor finds the failing requests", SETTLE_TIMEOUT, || {
            shop.answers("/broken")?;
            shop.sh("shoal doctor | grep RouteFailing")?.success()
        })?;
        ensure!(shop.sh("shoal trace http://shop.test/broken")?.stdout.contains("RouteFailing"));
        shop.runs("two")?;
        eventually("good answers end the finding", SETTLE_TIMEOUT, || {
            shop.answers("/")?;
            ensure!(!shop.sh("shoal doctor")?.stdout.contains("RouteFailing"));
            Ok(())
        })
    })
}

/// `web` passes each request on to `api`. `slow` keeps `up` waiting after `worker` has converged.
const BEHIND: &str = r#"
name: shop
x-usual: &usual {image: page, stop_signal: SIGKILL, deploy: {update_config: {monitor: 1s}}}
x-node: &node {<<: *usual, volumes: ["./app:/app:ro", "/usr:/usr:ro", "/lib:/lib:ro", "/lib64:/lib64:ro"]}
services:
  web:
    <<: *node
    command: [/usr/local/lib/node-26/node, -e, "net.createServer(c => stream.pipeline(c, net.connect(80, 'api'), c, () => {})).listen(80)"]
    x-shoal-routes: ["shop.test:80"]
  api: {<<: *node, command: /usr/local/lib/node-26/node /app/app.js, environment: ["RELEASE=${API:-one}"]}
  worker:
    <<: *usual
    environment: ["RELEASE=${WORKER:-one}"]
    command: [sh, -c, 'until [ -e /tmp/end ]; do [ $$RELEASE = two ] && sleep 6 && break; sleep 0.2; done; echo out of luck; exit 1']
  slow:
    <<: *usual
    command: idle
    environment: ["RELEASE=${WORKER:-one}"]
    deploy: {update_config: {monitor: "${WATCHED:-1s}"}, rollback_config: {monitor: 1s}}
"#;

#[test]
fn up_fails_if_a_service_behind_a_route_breaks_it_or_a_task_fails_while_others_are_awaited() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        let shop = Shop::write(lab, BEHIND)?;
        let up = |variables: &str| shop.sh(&format!("{variables} shoal up --resolve-image never"));
        eventually("the first deploy answers", SETTLE_TIMEOUT, || up("")?.success())?;
        shop.runs("one")?;
        for (variables, why) in [
            ("API=errors", "answered before"),
            ("API=hangs", "no answer within"),
            ("WORKER=two WATCHED=12s", "out of luck"),
        ] {
            let said = up(variables)?.failure(5)?;
            ensure!(said.contains(why), "{said}");
            shop.runs("one")?;
        }
        // The worker ends once, as at the restart of its database.
        let ends_once = "(until shoal service inspect shop_worker | grep -q RELEASE=good && shoal service inspect shop_worker | grep -q '\"completed'; \
                         do sleep 0.2; done; sleep 2; shoal exec shop_worker.1 touch /tmp/end) & WORKER=good WATCHED=12s";
        let said = up(ends_once)?;
        ensure!(said.status.success() && said.stderr.contains("has failed once"), "{said}");
        Ok(())
    })
}

#[test]
fn a_release_that_loses_its_page_fails_until_its_route_says_so_and_no_rollback_returns_to_it() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        let shop = Shop::write(lab, BEHIND)?;
        let up = |api: &str, flags: &str| shop.sh(&format!("API={api} shoal up --resolve-image never {flags}"));
        let serves = |path: &str, text: &str| {
            eventually(text, SETTLE_TIMEOUT, || {
                let seen = shop.answers(path)?;
                ensure!(seen == [text.to_owned()].into(), "{seen:?}");
                Ok(())
            })
        };
        eventually("the first deploy answers", SETTLE_TIMEOUT, || up("one", "")?.success())?;
        serves("/", "one")?;

        // The routed service does not change, so only `up` sees this. A second try does not make the release a good one.
        for _ in 0..2 {
            let said = up("gone", "--no-rollback")?.failure(5)?;
            ensure!(
                said.contains("it answers with 404") && said.contains("'host=shop.test,port=80,check=none'"),
                "{said}"
            );
        }
        up("exits", "--no-rollback")?.failure(5)?;
        shop.sh("shoal stack rollback shop")?.success()?;
        serves("/", "one")?;

        // The managers judge a service that has the route itself.
        shop.sh("shoal service update --route-rm shop.test shop_web")?.success()?;
        shop.sh("shoal service update --route-add shop.test:80 --update-order start-first shop_api")?.success()?;
        serves("/", "one")?;
        let update = |flags: &str| shop.sh(&format!("shoal service update {flags} shop_api"));
        let (said, seen) = shop.visited(&["/"], || update("--env-add RELEASE=gone"))?;
        let said = said.failure(5)?;
        ensure!(said.contains("it answers with 404") && seen == ["one".to_owned()].into(), "{seen:?}: {said}");
        let remedy = said.split("write the route as '").nth(1).and_then(|rest| rest.split('\'').next());
        update(&format!("--route-add {}", remedy.with_context(|| said.clone())?))?.success()?;
        serves("/cart", "gone")?;

        // A server without that page goes on deploying, and a rollback may return to it.
        update("--route-add shop.test:80 --env-add RELEASE=gone2")?.success()?;
        update("--env-add RELEASE=two")?.success()?;
        shop.sh("shoal service rollback shop_api")?.success()?;
        serves("/cart", "gone2")
    })
}

/// The profile adds services that would take requests from `web`, and fail them.
const BESIDE: &str = r#"
name: shop
x-node: &node
  image: page
  stop_signal: SIGKILL
  deploy: {update_config: {monitor: 1s}}
  volumes: ["./app:/app:ro", "/usr:/usr:ro", "/lib:/lib:ro", "/lib64:/lib64:ro"]
  command: /usr/local/lib/node-26/node /app/app.js
  environment: [RELEASE=errors]
services:
  web: {<<: *node, environment: [], x-shoal-routes: ["shop.test:80"]}
  api: {<<: *node, profiles: [bad], x-shoal-routes: ["shop.test/api:80"]}
  canary: {<<: *node, profiles: [bad], x-shoal-routes: ["host=shop.test,port=80,weight=30"]}
"#;

#[test]
fn new_services_that_fail_get_no_visitor_and_an_image_that_is_imported_again_is_deployed() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        let shop = Shop::write(lab, BESIDE)?;
        lab.import_with("page", &["ENV RELEASE=one"])?;
        let serves = |release: &str| {
            eventually(release, SETTLE_TIMEOUT, || {
                let seen = &shop.answers("/")? | &shop.answers("/api")?;
                ensure!(seen == [release.to_owned()].into(), "{seen:?}");
                Ok(())
            })
        };
        shop.sh("shoal up --resolve-image never")?.success()?;
        serves("one")?;
        // The file's `web` is renamed as well, and fails under its new name.
        shop.sh("sed 's/  web: .*environment: ../  site: {<<: *node/' compose.yaml >renamed.yaml")?.success()?;
        let up = || shop.sh("shoal up --resolve-image never -f renamed.yaml --prune --profile bad");
        let (said, seen) = shop.visited(&["/", "/api"], up)?;
        let said = said.failure(5)?;
        ensure!(said.contains("answers with 500") && seen == ["one".to_owned()].into(), "{seen:?}: {said}");
        serves("one")?;

        lab.import_with("page", &["ENV RELEASE=two"])?;
        shop.sh("shoal up --resolve-image never -f compose.yaml --prune")?.success()?;
        serves("two")?;
        shop.sh("sed -i s/=errors/=three/ renamed.yaml")?.success()?;
        let (said, seen) = shop.visited(&["/", "/api"], up)?;
        ensure!(seen.iter().all(|it| it == "two" || it == "three"), "{seen:?}");
        said.success()?;
        serves("three")
    })
}

/// Each bad release, and then a quarter of 52 good ones while all cores are busy.
fn table(server: &str, health: &str) -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        let shop = Shop::open(lab, server, health)?;
        for (release, why) in [
            ("exits", "no such setting"),
            ("import", "missing_module"),
            ("hangs", "does not run after 20s"),
            ("errors", "answers with 500"),
            ("memory", "memory"),
            ("migration", "no such column"),
        ] {
            let seen = shop.refuses(release, "/", why)?;
            ensure!(seen == ["one"], "{release}: {seen:?}");
        }
        shop.refuses("late", "/", "the pool is exhausted")?;
        let ends = AtomicBool::new(false);
        thread::scope(|scope| {
            for _ in 0..thread::available_parallelism()?.get() {
                scope.spawn(|| {
                    while !ends.load(Ordering::Relaxed) {
                        std::hint::spin_loop();
                    }
                });
            }
            let accepted = (1..=13).try_for_each(|n| {
                let (said, seen) = shop.release(&format!("good{n}"), "/")?;
                said.success()?;
                ensure!(seen.iter().all(|it| it == "one" || it.starts_with("good")), "{seen:?}");
                shop.runs(&format!("good{n}"))
            });
            ends.store(true, Ordering::Relaxed);
            accepted
        })
    })
}

#[test]
fn slow_gunicorn_without_a_health_check() -> anyhow::Result<()> {
    table(GUNICORN, "")
}

#[test]
fn slow_gunicorn_with_a_health_check() -> anyhow::Result<()> {
    table(GUNICORN, HEALTH)
}

#[test]
fn slow_node_without_a_health_check() -> anyhow::Result<()> {
    table(NODE, "")
}

#[test]
fn slow_node_with_a_health_check() -> anyhow::Result<()> {
    table(NODE, HEALTH)
}
