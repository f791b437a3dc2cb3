//! `shoal compose`, from a project's directory. The judges are a client, and marks in the project's volumes.

use anyhow::ensure;
use shoal_tests::{Shape, eventually, in_lab};
use std::{fs, time::Duration};

const COMPOSE: &str = r#"
x-usual: &usual {image: page, pull_policy: never, stop_grace_period: 1s, command: idle, restart: always}
services:
  web:
    <<: *usual
    command: [sh, -c, 'echo started; echo $$MODE $$BRACES $$(cat /run/secrets/word /scripts/a) >/www/said; exec serve']
    environment: {BRACES: "{{x"}
    secrets: [word]
    ports: ["8080:80"]
    volumes: ["./scripts:/scripts"]
    depends_on: [db]
    deploy: {replicas: 2, update_config: {monitor: 0s}}
  db:
    <<: *usual
    volumes: ["rows:/rows", "./files:/files", /unnamed]
    deploy: {update_config: {monitor: 0s}, placement: {constraints: [node.role==worker]}}
  agent:
    <<: *usual
    profiles: [ops]
    secrets: [own]
    user: "1000:1000"
    volumes: ["./state:/state"]
    deploy: {mode: global, update_config: {monitor: 0s}}
  dump: {<<: *usual, profiles: [tools], volumes: ["dumps:/dumps"]}
volumes: {rows: , dumps: }
secrets: {word: {environment: WORD}, own: {environment: WORD}}
"#;

#[test]
fn a_project_is_run_with_the_commands_of_compose() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let dir = lab.dir("m1")?.join("shop");
        fs::create_dir_all(dir.join("scripts"))?;
        for (file, text) in [
            ("compose.yaml", COMPOSE),
            ("compose.override.yaml", "services: {web: {environment: {MODE: debug}}}"),
            ("live.yaml", "services: {web: {environment: {MODE: '${COMPOSE_PROJECT_NAME}'}}}"),
            (".env", "COMPOSE_FILE=compose.yaml:live.yaml\nWORD=hidden-"),
            ("scripts/a", "sent"),
        ] {
            fs::write(dir.join(file), text)?;
        }
        let run = |line: &str| lab.exec("m1", ["sh", "-c", &format!("cd '{}' && {line}", dir.display())]);
        let says = |line: &str, expected: &str| {
            let said = Vec::from_iter(run(line)?.success()?.split_whitespace().map(str::to_owned)).join(" ");
            ensure!(said == expected, "{line}: {said}");
            Ok(())
        };
        let (client, marks) =
            ("curl -fsS -m2 172.31.0.11:8080/said", "shoal compose exec -T db find /rows /files /unnamed -type f");

        says("shoal compose config --services", "db web")?;
        says("shoal compose up -d agent >&2 && shoal compose ps --services", "agent")?;
        says("shoal compose exec agent sh -c 'touch /state/a && id -u'", "1000")?;
        says(&format!("shoal compose up -d --remove-orphans >&2 && {client}"), "shop {{x hidden-sent")?;
        says("shoal compose ps --format '{{.Service}}'", "agent agent db web web")?;
        says("shoal compose logs --no-log-prefix web", "started started")?;
        says("echo row | shoal compose exec -T db tee /rows/a /files/a /unnamed/a", "row")?;
        says("shoal compose cp live.yaml web:/tmp/c && shoal compose exec --index 2 web grep -c MODE /tmp/c", "1")?;
        says("shoal compose cp db:/rows/a ../copied && cat ../copied", "row")?;
        says(
            "chown 12:34 ../copied && shoal compose cp ../copied db:/own && shoal compose exec db stat -c %u:%g /own",
            "12:34",
        )?;
        says("shoal compose cp -a db:/own ../own && stat -c %u:%g ../own", "0:0")?;
        run("shoal compose exec db sh -c 'exit 7'")?.failure(7)?;
        for (line, status, advice) in
            [("logs web", 3, "compose logs web"), ("restart shop_web.1", 4, "-p shop restart web")]
        {
            let said = run(&format!("shoal {line}"))?.failure(status)?;
            ensure!(said.contains(advice), "{line}: {said}");
        }

        says("echo in | shoal compose run --rm -T -e 'A={{b' db sh -c 'cat /rows/a -; echo $A'", "row in {{b")?;
        says(
            "WORD=other shoal compose run web sh -c 'cat /run/secrets/word; wget -qO- web/said'",
            "hidden-shop {{x hidden-sent",
        )?;
        run("shoal compose run --entrypoint 'sh -c' db 'exit 7'")?.failure(7)?;
        run("shoal compose run db no-such-program")?.failure(4)?;
        says("shoal service ls --format '{{.Name}}'", "shop_agent shop_db shop_web")?;
        let killed = "shoal compose run db sh -c 'echo runs; exec sleep 4321' >../runs & until [ -s ../runs ]; do sleep 0.1; done";
        run(&format!("{{ {killed}; kill -9 $!; }}"))?.success()?;
        eventually("the command of a killed client ends", Duration::from_secs(60), || {
            lab.exec("w1", ["pgrep", "-xf", "sleep 4321"])?.failure(1)
        })?;

        let hidden = "head -c 3000000 /dev/urandom >/tmp/big && httpd -p 127.0.0.1:81 -h /tmp >/dev/null 2>&1 && md5sum </tmp/big";
        let digest = run(&format!("shoal compose exec db sh -c '{hidden}'"))?.success()?;
        let fetch = "curl -fsS --retry 30 --retry-delay 1 --retry-connrefused 127.0.0.1:7081/big | md5sum";
        let tunnel = format!("{{ shoal port-forward db 7081:81 >&2 & {fetch}; kill $!; }}");
        says(&tunnel, &Vec::from_iter(digest.split_whitespace()).join(" "))?;
        run("shoal audit | grep ForwardPort | grep 'port 81'")?.success()?;

        for slot in [1, 2] {
            run(&format!("echo {slot} >../slot && shoal compose cp ../slot web.{slot}:/www/slot"))?.success()?;
        }
        says("shoal compose exec db sh -c 'wget -qO- web.1/slot; wget -qO- web.2/slot'", "1 2")?;
        says("shoal compose exec web.2 cat /www/slot", "2")?;
        says("shoal compose ps --format '{{.Name}}' web.2", "shop_web.2")?;
        run("shoal compose stop web.2")?.failure(2)?;
        run("shoal trace shop_db web.2:80")?.success()?;
        // The tunnel is asked all through the restart of its slot.
        let fetch = "curl -fsS --retry 30 --retry-delay 1 --retry-all-errors 127.0.0.1:7082/slot";
        for (name, slot) in [("web.2", 2), ("web", 1)] {
            let restart = format!("rm -f ../done; (shoal compose restart web.{slot} >&2; touch ../done) &");
            let ask = format!("until [ -e ../done ]; do {fetch}; sleep 0.1; done; {fetch}");
            let tunnel =
                format!("{{ shoal port-forward {name} 7082:80 >&2 & p=$!; {fetch}; {restart} {ask}; kill $p; }}");
            says(&format!("{tunnel} | sort -u"), &slot.to_string())?;
            says(&format!("shoal compose logs --no-log-prefix web.{slot}"), "started started")?;
        }

        says("shoal compose stop >&2 && shoal compose ps --services", "agent")?;
        says("shoal compose --profile ops stop >&2 && shoal compose ps -q", "")?;
        ensure!(run(client)?.success().is_err());
        for host in lab.hosts() {
            ensure!(lab.exec(host, ["pgrep", "httpd"])?.stdout.is_empty());
        }
        for (paths, directory) in [("live.yaml db:/rows", "/rows"), ("db:/rows/live.yaml ..", "..")] {
            let said = run(&format!("shoal compose cp {paths}"))?.failure(4)?;
            run(&said.trim().lines().last().unwrap_or_default().replace("DIRECTORY", directory))?.success()?;
        }
        says("cmp live.yaml ../live.yaml && shoal compose run db rm /rows/live.yaml", "")?;
        says(
            "cd / && shoal compose -p shop start >&2 && shoal compose -p shop ps --format '{{.Service}}'",
            "agent agent db web web",
        )?;
        says(
            &format!("shoal compose exec db touch /old && shoal compose restart db >&2 && {marks}"),
            "/rows/a /files/a /unnamed/a",
        )?;
        run("shoal compose exec db test -e /old")?.success()?;

        says(&format!("shoal down >&2 && shoal up db >&2 && {marks}"), "/rows/a /files/a /unnamed/a")?;
        says("shoal compose run dump touch /dumps/kept", "")?;
        let said = run("shoal down -v")?.success()?;
        ensure!(said.starts_with("volume ") && said.contains("shop_rows on"), "{said}");
        says("shoal compose run dump ls /dumps", "kept")?;
        says(&format!("shoal down >&2 && shoal up >&2 && {marks}"), "/files/a")?;
        says(client, "shop {{x hidden-sent")?;

        let commit = "git init -q && git add . && git -c user.name=ana -c user.email=ana@example.com commit -qm one";
        says(&format!("echo second >scripts/a && {commit} && shoal up >&2 && {client}"), "shop {{x hidden-second")?;
        says(&format!("WORD=third shoal up >&2 && {client}"), "shop {{x thirdsecond")?;
        let head = run("git rev-parse --short=12 HEAD")?.success()?;
        let (history, head) = ("shoal stack history --format '{{.Number}} {{.Outcome}} {{.Commit}}' shop", head.trim());
        says(history, &format!("3 up {head} 2 replaced {head} 1 replaced"))?;
        says(&format!("shoal stack rollback --to 1 shop >&2 && {client}"), "shop {{x hidden-sent")
    })
}
