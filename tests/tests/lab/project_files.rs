//! `up` costs no file, and its status 0 means that this version runs. The judges are requests, and the files that tasks see.

use anyhow::{Context as _, ensure};
use shoal_tests::{Lab, Shape, built, eventually, in_lab};
use std::time::Duration;

use super::compose_days::Project;

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const FILES: &str = r#"
name: shop
services:
  migrate: {<<: *usual, deploy: {}, command: [sh, -c, 'mkdir -p /code/media; echo run >>/code/media/runs; test ! -e /code/bad-migration'], volumes: [".:/code"]}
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
             shoal up --env-file staging.env; {WEB} sh -c 'test ! -e /code/.env; echo new | tee /code/media/new /code/.env; touch /code/.venv/stale /logs/1'"
        );
        said(&first, &["`domainname`", "Git ignores it: ./.env, ./media"])?;
        project.says("shoal compose run --no-deps -T web sh -c 'echo $STAGE' </dev/null", "staging")?;

        eventually("the host reports the write", SETTLE_TIMEOUT, || said("shoal volume claims", &["venv"]))?;

        // A fresh clone lacks the uploads, and its user forgets the flag.
        let fresh = "git clean -qfdx; echo 2 >version; git add .; SITE=ro shoal up -V web site";
        let parts = ["--env-file staging.env", "volume versions shop_copy-", "gets a new volume at /code/.venv"];
        ensure!(!said(fresh, &parts)?.contains("`domainname`"), "a note is repeated");
        project.says(&format!("{VERSION}; {WEB} sh -c 'cd /code; cat .env media/new; ls .venv'"), "2 2 new new")?;
        project.says(
            &format!("shoal volume versions shop_copy- --restore notes; {WEB} cat /code/notes"),
            "notes@1 restored 1",
        )?;
        project.says("shoal service inspect --format '{{json .Spec}}' shop_site | grep -c copy- || true", "0")?;

        // The files go back after a failed migration, and after a failed start although the site has logs.
        for (file, runs) in [("bad-migration", "3"), ("broken", "4")] {
            said(&format!("echo 3 >version; touch {file}; ! shoal up web; rm {file}"), &["shop_web was rolled back"])?;
            project.says(&format!("{VERSION}; {WEB} grep -c . /code/media/runs"), &format!("2 2 {runs}"))?;
        }
        // Only `up` and rollbacks change the files, and a colleague's ignored ones change nothing.
        said(
            "shoal compose stop web; shoal compose start web; shoal compose restart web",
            &["'shoal up' sends edits"],
        )?;
        said("! shoal compose run --build --no-deps -T web true </dev/null", &["--build would change the files"])?;
        project.says(VERSION, "2 2")?;
        said("mkdir media; echo hers | tee .env media/new; shoal up web", &[])?;
        project.says(&format!("{VERSION}; shoal stack rollback shop >&2; {VERSION}"), "3 3 2 2")?;
        project.says(&format!("{WEB} cat /code/.env /code/media/new"), "new new")?;

        // The migration comes first, and must not see half of a release.
        let refusal = said(&format!("{WEB} sh -c 'echo hotfix >/code/version'; ! shoal up web"), &["/code/version"])?;
        project.says(&format!("{WEB} grep -c . /code/media/runs"), "5")?;
        let bind = refusal.split('\'').find(|it| it.starts_with("bind:")).context(refusal.clone())?;
        project.edit(r#"[".:/code"]"#, &format!("[{{type: bind, source: ., target: /code, {bind}}}]"))?;
        said("shoal up web", &["set aside what was at"])?;
        project.says(VERSION, "3 3")?;

        said("shoal up --profile other web; shoal down; shoal volume prune -af; shoal up", &[])?;
        project.says(&format!("{WEB} sh -c 'cat /code/media/new; ls /logs'"), "new 1")
    })
}

const SITES: &str = r#"
name: shop
services:
  web:
    <<: *usual
    user: "1000:1000"
    volumes: [".:/code"]
    deploy: {update_config: {monitor: 0s}}
  front: {<<: *usual, user: "1001:1001", volumes: ["../www:/www:ro"], deploy: {update_config: {monitor: 0s}}}
"#;

/// Prints each file that this user can read.
fn readable(service: &str, user: &str, files: &str) -> String {
    format!("shoal compose exec -T -u {user} {service} sh -c 'for it in {files}; do cat $it 2>/dev/null || true; done'")
}

const CHECKOUT: &str = "umask 022; git init -q; printf '.env\\ndist\\n' >.gitignore; echo @ IN SOA >example.db; git add .
    git -c user.name=a -c user.email=a@a.test commit -qm 1; mkdir dist ../www; echo 1 | tee dist/app dist/old ../www/page
    umask 077; echo secret | tee .env deploy.pem ../www/.env";

#[test]
fn a_build_arrives_only_by_its_own_mount_and_a_private_file_stays_private() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        let project = Project::new(lab, SITES)?;
        project.run(CHECKOUT)?.success()?;
        let said = project.run("chown 1234 .; shoal up")?.failure(2)?;
        ensure!(said.contains("dubious ownership"), "{said}");
        let said = project.run("chown 0 .; GIT_DIR=/nowhere shoal up 2>&1")?.success()?;
        let files = "/code/example.db /code/.env /code/deploy.pem /code/dist/app";
        project.says(&readable("web", "1000", files), "@ IN SOA secret")?;
        project.says(&readable("web", "33", files), "@ IN SOA")?;
        project.says(&readable("front", "1001", "/www/page /www/.env"), "1 secret")?;
        project.says(&readable("front", "33", "/www/page /www/.env"), "1")?;

        let mount = said.split('\'').find(|it| it.ends_with(":ro")).context(said.clone())?;
        project.edit(r#"".:/code""#, &format!(r#"".:/code", "{mount}", "./dist:/code/dist:ro""#))?;
        project.run("shoal up; rm dist/old; echo 2 >dist/app; shoal up")?.success()?;
        project.says(&readable("web", "1000", "/code/.env /code/dist/*"), "secret 2")?;
        project.says(&readable("web", "33", "/code/.env"), "")?;
        project.run("shoal up | grep 'no service is new or different'")?.success()?;
        let said = project.run("rm -r dist; shoal up")?.failure(2)?;
        ensure!(said.contains("./dist does not exist"), "{said}");
        Ok(())
    })
}

#[test]
#[ignore = "needs the program of the last release: tests/scripts/upgrade.sh"]
fn a_copy_of_the_last_release_keeps_its_files_and_runs_no_old_build() -> anyhow::Result<()> {
    let old = std::env::var_os("SHOAL_TEST_RELEASE").context("SHOAL_TEST_RELEASE names the program")?;
    let (lab, new) = (Lab::up_of(old.as_ref(), Shape { managers: 1, workers: 0 })?, built()?);
    let upgraded = || {
        let project = Project::new(&lab, SITES)?;
        let up = |line: &str| project.run(&format!("{line}; '{}' up", new.display()));
        // Git fails in a checkout of another user, and that release then takes each file for untracked.
        project
            .run(&format!("{CHECKOUT}; touch Dockerfile; chown 1234 .; '{}' up; chown 0 .", old.display()))?
            .success()?;
        let (files, tasks) = ("/code/.env /code/dist/app", "shoal compose ps -q");
        project.says(&readable("web", "33", files), "secret 1")?;
        let before = project.run(tasks)?.success()?;
        lab.lab(["stop", "m1"])?.success()?;
        lab.lab(["start".as_ref(), "--daemon".as_ref(), new.as_os_str(), "m1".as_ref()])?.success()?;
        eventually("the level rises", SETTLE_TIMEOUT, || {
            project.run(&format!("'{}' compose restart front", new.display()))?.success()
        })?;
        ensure!(project.run(tasks)?.success()? == before);

        up("git clone -q . ../clone; cp compose.yaml ../clone; cd ../clone")?.success()?;
        project.says(&readable("web", "1000", &format!("{files} /code/example.db")), "secret 1 @ IN SOA")?;
        up("true")?.success()?;
        project.says(&readable("web", "33", files), "1")?;
        project.says(&readable("web", "1000", files), "secret 1")?;
        let refusal = up("echo 2 >dist/app")?.failure(2)?;
        let mount = refusal.split('\'').find(|it| it.ends_with(":ro")).context(refusal.clone())?;
        project.edit(r#"".:/code""#, &format!(r#"".:/code", "{mount}""#))?;
        up("true")?.success()?;
        project.says(&readable("web", "1000", files), "secret 2")
    };
    upgraded().inspect_err(|_| lab.print_logs())?;
    lab.down()
}
