//! Images that the managers keep: no host has a registry, and managers fail.

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};
use shoal_tests::{Lab, Output, Shape, eventually, image, in_lab};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const CREATE: &str = "shoal service create --update-monitor 0s --stop-grace-period 1s --constraint node.hostname==w1";

/// Writes `$1.tar`, an image for the architecture `$2`: the tests' programs, and a layer with the file `/version`.
const PACK: &str = r#"set -e; echo "$1" > version; tar -cf layer.tar version
    printf '{"os": "linux", "architecture": "%s", "rootfs": {"type": "layers", "diff_ids": ["sha256:%s", "sha256:%s"]}}' \
        "$2" $(sha256sum base.tar layer.tar | cut -c1-64) > config.json
    echo '[{"Config": "config.json", "RepoTags": ["shop_web:latest"], "Layers": ["base.tar", "layer.tar"]}]' > manifest.json
    sha256sum layer.tar | cut -c1-64 > "$1.layer"
    [ "$1" != damaged ] || echo more >> layer.tar
    tar -cf "$1.tar" manifest.json config.json base.tar layer.tar"#;

/// Runs a line of the shell. All hosts have the same working directory.
fn sh(lab: &Lab, host: &str, line: &str) -> anyhow::Result<Output> {
    lab.exec(host, ["sh", "-c", &format!("cd '{}' && {line}", lab.dir("w1")?.display())])
}

fn has(text: String, part: &str) -> anyhow::Result<()> {
    ensure!(text.contains(part), "expected {part:?} in: {text}");
    Ok(())
}

/// Returns what the command has said on stderr.
fn upload(lab: &Lab, host: &str, version: &str) -> anyhow::Result<String> {
    sh(lab, host, &format!("shoal image upload -i {version}.tar 2>&1"))?.success()
}

fn runs(lab: &Lab, host: &str, version: &str) -> anyhow::Result<()> {
    has(sh(lab, host, "shoal exec shop_web.1 cat /version")?.success()?, version)
}

#[test]
fn an_upload_outlives_the_manager_that_took_it() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 1 }, |lab| {
        image::write(&lab.dir("w1")?.join("base.tar"))?;
        fs::write(lab.dir("w1")?.join("pack"), PACK)?;
        let (own, other) = if std::env::consts::ARCH == "aarch64" { ("arm64", "amd64") } else { ("amd64", "arm64") };
        let pack = format!("for v in one two three four damaged; do sh pack $v {own}; done; sh pack foreign {other}");
        sh(lab, "m1", &pack)?.success()?;
        releases_go_on_without_a_manager(lab).context("releases")?;
        a_damaged_copy_is_passed_over(lab).context("damage")?;
        no_name_changes_unless_a_majority_has_the_layers(lab).context("majority")?;
        a_bad_archive_changes_no_name(lab, [own, other]).context("archives")?;
        a_team_gets_no_layer_that_it_has_not_sent(lab).context("teams")?;
        what_all_managers_have_lost_is_named_and_sent_again(lab).context("loss")
    })
}

fn releases_go_on_without_a_manager(lab: &Lab) -> anyhow::Result<()> {
    has(upload(lab, "m1", "one")?, "2 of 2 layers")?;
    lab.lab(["power-off", "m1"])?.success()?;
    eventually("the others have a leader", SETTLE_TIMEOUT, || {
        sh(lab, "m2", "shoal node update --label-add a=b w1")?.success()
    })?;
    sh(lab, "m2", &format!("{CREATE} --name shop_web shop_web idle"))?.success()?;
    runs(lab, "m2", "one")?;
    eventually("both have the first release", SETTLE_TIMEOUT, || have_layer(lab, &["m2", "m3"], "one"))?;
    has(upload(lab, "m3", "two")?, "1 of 2 layers")?;
    ensure!(!upload(lab, "m2", "two")?.contains("layers"));
    sh(lab, "m2", "shoal service update --no-resolve-image --image shop_web shop_web")?.success()?;
    runs(lab, "m2", "two")?;
    sh(lab, "m2", "shoal service rollback shop_web")?.success()?;
    runs(lab, "m2", "one")?;
    has(sh(lab, "w1", "shoal run --rm shop_web cat /version")?.success()?, "two")?;
    lab.lab(["start", "m1"])?.success()?;
    eventually("m1 fetches what it has missed", SETTLE_TIMEOUT, || have_layer(lab, &["m1"], "two"))
}

fn layer(lab: &Lab, host: &str, version: &str) -> anyhow::Result<std::path::PathBuf> {
    let digest = fs::read_to_string(lab.dir("w1")?.join(format!("{version}.layer")))?;
    Ok(lab.data(host)?.join(format!("uploads/sha256:{}", digest.trim())))
}

fn have_layer(lab: &Lab, hosts: &[&str], version: &str) -> anyhow::Result<()> {
    hosts.iter().try_for_each(|host| fs::metadata(layer(lab, host, version)?).map(drop).context(host.to_string()))
}

/// A manager asks itself first.
fn a_damaged_copy_is_passed_over(lab: &Lab) -> anyhow::Result<()> {
    upload(lab, "m2", "three")?;
    eventually("all have it", SETTLE_TIMEOUT, || have_layer(lab, &["m1", "m2", "m3"], "three"))?;
    fs::copy(layer(lab, "m2", "two")?, layer(lab, "m2", "three")?)?;
    has(sh(lab, "m2", "shoal run --rm shop_web cat /version")?.success()?, "three")
}

fn no_name_changes_unless_a_majority_has_the_layers(lab: &Lab) -> anyhow::Result<()> {
    // A manager cannot receive a layer while a directory has the name of its partial file.
    for host in ["m2", "m3"] {
        fs::create_dir(layer(lab, host, "four")?.with_extension("manager.part"))?;
    }
    has(sh(lab, "m1", "! shoal image upload -i four.tar 2>&1")?.success()?, "only 1 of 3 managers")?;
    has(sh(lab, "m1", "shoal run --rm shop_web cat /version")?.success()?, "three")?;
    fs::remove_dir(layer(lab, "m3", "four")?.with_extension("manager.part"))?;
    upload(lab, "m1", "four")?;
    have_layer(lab, &["m1", "m3"], "four")?;
    Ok(fs::remove_dir(layer(lab, "m2", "four")?.with_extension("manager.part"))?)
}

fn a_bad_archive_changes_no_name(lab: &Lab, [own, other]: [&str; 2]) -> anyhow::Result<()> {
    let list = || sh(lab, "m3", "shoal image ls --format '{{.Repository}} {{.ID}} {{.Node}}'")?.success();
    let before = list()?;
    has(before.clone(), "(uploaded)")?;
    for (line, why) in [
        ("head -c 100000 one.tar | shoal image upload -i -", "cannot read an image"),
        ("shoal image upload -i base.tar shop_web", "manifest.json"),
        ("shoal image upload -i damaged.tar", "is damaged"),
        ("shoal image upload -i foreign.tar", &format!("linux/{other}, and the hosts are linux/{own}")),
    ] {
        has(sh(lab, "m3", &format!("! {line} 2>&1"))?.success()?, why)?;
    }
    ensure!(list()? == before && have_layer(lab, &["m3"], "damaged").is_err());
    has(sh(lab, "w1", "! shoal image upload -i one.tar 2>&1")?.success()?, "not a manager")
}

fn a_team_gets_no_layer_that_it_has_not_sent(lab: &Lab) -> anyhow::Result<()> {
    let token = sh(
        lab,
        "m2",
        "shoal user create bob --grant deploy:bank --no-invitation >&2; shoal token create --user bob --ttl 1h",
    )?;
    let bob = format!("SHOAL_TOKEN={} shoal -H tls://172.31.0.12", token.success()?.trim());
    for (line, why) in [
        ("image upload -i one.tar", "deploy:shop"),
        ("image upload -i one.tar postgres:17", "images"),
        ("service create -d --name bank_web shop_web idle", "use:shop"),
    ] {
        has(sh(lab, "m2", &format!("! {bob} {line} 2>&1"))?.success()?, why)?;
    }
    has(sh(lab, "m2", &format!("{bob} image upload -i one.tar bank_web 2>&1"))?.success()?, "2 of 2 layers")?;
    has(sh(lab, "m2", &format!("{bob} image upload -i two.tar bank_web 2>&1"))?.success()?, "1 of 2 layers")?;
    sh(lab, "m2", &format!("{bob} image rm bank_web"))?.success()?;
    ensure!(!sh(lab, "m2", "shoal image ls")?.success()?.contains("bank_web"));
    Ok(())
}

fn what_all_managers_have_lost_is_named_and_sent_again(lab: &Lab) -> anyhow::Result<()> {
    let managers = ["m1", "m2", "m3"];
    lab.lab(["kill"].iter().chain(&managers))?.success()?;
    for host in managers {
        fs::remove_dir_all(lab.data(host)?.join("uploads"))?;
    }
    for host in managers {
        lab.lab(["start", host])?.success()?;
    }
    let findings = || Ok::<_, anyhow::Error>(sh(lab, "m1", "shoal doctor --format '{{.Code}} {{.Object}}'")?.stdout);
    eventually("the loss is a finding", SETTLE_TIMEOUT, || has(findings()?, "UploadLost shop_web:latest"))?;
    runs(lab, "m1", "one")?;
    has(upload(lab, "m1", "one")?, "2 of 2 layers")?;
    eventually("nothing that is needed is lost", SETTLE_TIMEOUT, || {
        let findings = findings()?;
        ensure!(!findings.contains("Upload"), "{findings}");
        Ok(())
    })
}
