//! `up` costs no file, and its status 0 means that this version runs. The judges are requests, and the files that tasks see.

use anyhow::ensure;
use shoal_tests::{Shape, eventually, in_lab};
use std::time::Duration;

use super::compose_days::Project;

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const FILES: &str = r#"
name: shop
services:
  migrate: {<<: *usual, deploy: {}, command: [sh, -c, 'echo run >>/code/media/runs; test ! -e /code/bad-migration'], volumes: [".:/code"]}
  web:
    <<: *usual
    command: [sh, -c, 'test ! -e /code/broken && cp /code/version /tmp/loaded && exec httpd -f -h /code']
    environment: {STAGE: "${STAGE:-production}"}
    volumes: [".:/code", /code/.venv, "./logs:/logs"]
    x-shoal-routes: ["host=shop.test,port=80,check=/version"]
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 0s}}
    domainname: shop.test
  site: {<<: *usual, deploy: {update_config: {monitor: 0s}}, volumes: ["../site:/www:${SITE:-rw}"]}
  gpu: {<<: *usual, profiles: [other], gpus: all}
"#;
const GIT: &str = "git -c user.name=a -c user.email=a@a.test";
const WEB: &str = "shoal compose exec -T web";
/// The version that a visitor gets, and the one with which the task has started.
const VERSION: &str =
    "curl -sk --resolve shop.test:443:127.0.0.1 https://shop.test/version; shoal compose exec -T web cat /tmp/loaded";

#[test]
fn releases_from_two_clones_keep_the_uploads_and_serve_the_version_that_they_name() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        let project = Project::new(lab, FILES)?;
        let said = |line: &str, parts: &[&str]| {
            let said = project.run(&format!("exec 2>&1; {line}"))?.success()?;
            ensure!(parts.iter().all(|part| said.contains(part)), "{line}: {said}");
            Ok(said)
        };
        let first = format!(
            "git init -q; printf '.env\\nmedia\\nlogs\\n' >.gitignore; echo 1 >version; echo STAGE=staging >staging.env; {GIT} add .
             {GIT} commit -qm 1; mkdir media ../site; echo old >media/old; echo A=1 >.env; echo 1 >../site/page; echo 1 >notes
             shoal up --env-file staging.env; {WEB} sh -c 'echo new >/code/media/new; touch /code/.venv/stale /logs/1'"
        );
        said(&first, &["`domainname`"])?;
        project.says("shoal compose run --no-deps -T web sh -c 'echo $STAGE' </dev/null", "staging")?;

        eventually("the host reports the write", SETTLE_TIMEOUT, || said("shoal volume claims", &["venv"]))?;

        // A fresh clone lacks the uploads, and its user forgets the flag.
        let fresh = "git clean -qfdx; echo 2 >version; git add .; SITE=ro shoal up -V web site";
        let parts = [
            "--env-file staging.env",
            "/code/media/old",
            "volume versions shop_copy-",
            "gets a new volume at /code/.venv",
        ];
        ensure!(!said(fresh, &parts)?.contains("`domainname`"), "a note is repeated");
        project.says(
            &format!("{VERSION}; {WEB} sh -c 'cd /code; cat .env media/old media/new; ls .venv'"),
            "2 2 A=1 old new",
        )?;
        project.says(
            &format!("shoal volume versions shop_copy- --restore notes; {WEB} cat /code/notes"),
            "notes@1 restored 1",
        )?;
        project.says("shoal service inspect --format '{{json .Spec}}' shop_site | grep -c copy- || true", "0")?;

        // The files go back after a failed migration, and after a failed start although the site has logs.
        for (file, runs) in [("bad-migration", "3"), ("broken", "4")] {
            said(&format!("echo 3 >version; touch {file}; ! shoal up web; rm {file}"), &["shop_web has gone back"])?;
            project.says(&format!("{VERSION}; {WEB} grep -c . /code/media/runs"), &format!("2 2 {runs}"))?;
        }
        said("shoal compose stop web; shoal compose start web", &[])?;
        project.says(&format!("{VERSION}; shoal stack rollback shop >&2; {VERSION}"), "3 3 2 2")?;
        // That start is a release, and a rollback to it leaves the site running.
        project.says(&format!("shoal stack rollback shop >&2; {VERSION}"), "3 3")?;
        said(
            "echo 4 >version; shoal compose run --build --no-deps -T web true </dev/null; echo 2 >version; shoal up web",
            &[],
        )?;
        project.says(VERSION, "2 2")?;

        said("shoal up --profile other web; shoal down; shoal volume prune -af; shoal up", &[])?;
        project.says(&format!("{WEB} sh -c 'cat /code/media/new; ls /logs'"), "new 1")
    })
}
