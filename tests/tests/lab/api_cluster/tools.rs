//! Ansible, OpenTofu and Prometheus. Their files are in `tests/testdata/clients`.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Shape, eventually, in_lab, runtimes::newer};

use super::{FILES, SETTLE_TIMEOUT, is_empty, serve, sh};

fn prepare(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    serve(lab)?;
    sh(lab, &format!("cp '{FILES}'/* ."))?.success().map(drop)
}

/// Waits until the service `web` has the secret and this greeting, and returns its version.
fn greets(lab: &Lab, greeting: &str) -> anyhow::Result<String> {
    eventually("the service runs", SETTLE_TIMEOUT, || {
        let said = sh(lab, "shoal exec web.1 sh -c 'cat /run/secrets/key; echo \" $GREETING\"'")?.success()?;
        ensure!(said == format!("canary {greeting}\n"), "{said}");
        Ok(())
    })?;
    sh(lab, "shoal service inspect --format {{.Version.Index}} web")?.success()
}

#[test]
#[ignore = "needs Ansible: tests/scripts/clients.sh"]
fn the_second_run_of_a_playbook_changes_nothing() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        prepare(lab)?;
        let play = |variables: &str, changed: u32| {
            let line = format!(
                "LC_ALL=C.UTF-8 ansible-playbook --diff -i localhost, -e '{variables}' playbook.yaml 2>&1 </dev/null"
            );
            let said = sh(lab, &line)?.success()?;
            ensure!(said.contains(&format!(" changed={changed} ")), "not {changed} changes: {said}");
            Ok(())
        };
        play("state=present greeting=hello", 5)?;
        let version = greets(lab, "hello")?;
        play("state=present greeting=hello", 0)?;
        ensure!(greets(lab, "hello")? == version);
        play("state=present greeting=hi", 1)?;
        greets(lab, "hi")?;
        play("state=absent greeting=hi", 4)?;
        is_empty(lab)
    })
}

#[test]
#[ignore = "needs OpenTofu: tests/scripts/clients.sh"]
fn the_plan_after_an_apply_is_empty() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        prepare(lab)?;
        let program = newer("tofu")?;
        let tofu = |line: &str| sh(lab, &format!("TF_CLI_ARGS=-no-color '{}' {line}", program.display()))?.success();
        tofu(&format!("init -plugin-dir '{}'", program.with_file_name("../plugins").display()))?;
        for greeting in ["hello", "hi"] {
            tofu(&format!("apply -auto-approve -var greeting={greeting}"))?;
            greets(lab, greeting)?;
            tofu(&format!("plan -detailed-exitcode -var greeting={greeting}"))?;
        }
        tofu("destroy -auto-approve -var greeting=hi")?;
        is_empty(lab)
    })
}

#[test]
#[ignore = "needs Prometheus: tests/scripts/clients.sh"]
fn prometheus_finds_nodes_services_and_tasks() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        prepare(lab)?;
        for line in [
            "network create -d overlay --subnet 10.80.0.0/24 blue",
            "service create -d --name web --replicas 2 --network blue --container-label scrape=web page serve",
            "service create -d --name exporter --mode global -p mode=host,published=9100,target=80 \
             --container-label scrape=exporter page serve",
            "service create -d --name alone -p 8080:80 page serve",
        ] {
            sh(lab, &format!("shoal {line}"))?.success()?;
        }
        let start = "setsid prometheus --config.file prometheus.yaml --storage.tsdb.path tsdb \
                     --web.listen-address 127.0.0.1:9090 >prometheus.log 2>&1 </dev/null &";
        sh(lab, start)?.success()?;
        eventually("Prometheus has all targets", SETTLE_TIMEOUT, || {
            let all: Value = serde_json::from_str(&sh(lab, "curl -sS 127.0.0.1:9090/api/v1/targets")?.success()?)?;
            let all = all["data"]["activeTargets"].as_array().context("targets")?;
            let found = |job: &str, name: &str| -> BTreeSet<&str> {
                let labels = all.iter().map(|target| &target["labels"]);
                labels
                    .filter(|it| it["job"] == job && it["name"] == name)
                    .filter_map(|it| it["instance"].as_str())
                    .collect()
            };
            let web = found("tasks", "web");
            let is_whole = found("nodes", "w1") == ["172.31.0.101:80"].into()
                && found("services", "web") == ["10.80.0.2:80"].into()
                && found("services", "alone") == ["172.31.0.11:8080"].into()
                && found("tasks", "exporter") == ["172.31.0.11:9100", "172.31.0.101:9100"].into()
                && web.len() == 2
                && web.iter().all(|address| address.starts_with("10.80.0."));
            ensure!(is_whole, "{}", all.iter().map(|target| target["labels"].clone()).collect::<Value>());
            Ok(())
        })
    })
}
