//! Commands, flags and stack files as people write them for Docker.

use anyhow::ensure;
use shoal_tests::{Lab, Shape, built, eventually, in_lab, in_shared_lab, scenarios};
use std::{fs, time::Duration};

const ONE: Shape = Shape { managers: 1, workers: 0 };
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs a script on m1, in a directory of its own, and compares what it prints.
fn prints(lab: &Lab, script: &str, expected: &str) -> anyhow::Result<()> {
    let (dir, shoal) = (lab.dir("m1")?.join("work"), built()?);
    fs::create_dir_all(&dir)?;
    let script = format!("cd '{}'; shoal() {{ '{}' \"$@\"; }}; {script}", dir.display(), shoal.display());
    let done = lab.exec("m1", ["sh", "-ec", &script])?;
    ensure!(done.status.success() && done.stdout == expected, "{done}");
    Ok(())
}

#[test]
fn files_are_copied_to_and_from_containers_that_run_have_ended_or_never_ran() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let copies = "mkdir -p site/css; echo $0 >site/css/a; rm -rf back
            shoal cp --node w1 site box:/data; shoal cp --node w1 site/css/a box:/renamed
            shoal cp --node w1 box:/data/site back; shoal cp --node w1 box:/renamed - | tar -xO; cat back/css/a";
        prints(lab, "shoal run -d --node w1 --name box -v data:/data page idle >/dev/null", "")?;
        prints(lab, &copies.replace("$0", "runs"), "runs\nruns\n")?;
        prints(
            lab,
            "tar -cz site | shoal cp --node w1 - box:/tmp; shoal cp --node w1 box:/. - | tar -t | grep -c tmp/site/css/a",
            "1\n",
        )?;
        prints(lab, "shoal stop --node w1 box", "box\n")?;
        prints(lab, &copies.replace("$0", "ended"), "ended\nended\n")?;
        prints(
            lab,
            "shoal start --node w1 box; shoal exec --node w1 box cat /data/site/css/a /renamed",
            "box\nended\nended\n",
        )?;

        // The link names a directory that only the host has.
        let link = "shoal exec --node w1 box ln -s $PWD /out; shoal cp --node w1 site/css/a box:/out/new || echo $?; ls new || :";
        prints(lab, link, "3\n")?;
        prints(lab, "mkfifo pipe; shoal cp --node w1 pipe box:/ 2>&1 | grep -c 'are not copied'", "1\n")?;
        prints(lab, "shoal cp --node w1 box:/none . || echo $?; shoal cp --node w1 none box:/ || echo $?", "3\n3\n")?;
        prints(
            lab,
            "shoal create --name new page idle >/dev/null; shoal cp new:/bin/busybox .; cmp busybox /bin/busybox",
            "",
        )
    })
}

#[test]
fn a_container_starts_with_what_was_copied_into_it() -> anyhow::Result<()> {
    in_lab(ONE, |lab| {
        lab.import("page")?;
        let script = "printf '#!/bin/sh\\ncat /data/a\\n' >job; chmod +x job; echo filled >a
            shoal create --name job -v data:/data page /job >/dev/null; shoal cp job job:/; shoal cp a job:/data";
        prints(lab, script, "")?;
        lab.lab(["stop", "m1"])?.success()?;
        lab.lab(["start", "m1"])?.success()?;
        eventually("the daemon answers", SETTLE_TIMEOUT, || {
            prints(
                lab,
                "shoal cp job:/data/a - | tar -xO; shoal inspect -f '{{.State.Status}}' job",
                "filled\ncreated\n",
            )
        })?;
        prints(lab, "shoal start -a job", "filled\n")?;

        // A start that has failed can be mended.
        let mended = "shoal create --name late -v data:/data page /job >/dev/null; shoal start late || echo failed
            shoal cp job late:/; shoal start -a late";
        prints(lab, mended, "failed\nfilled\n")?;

        // A container that is never started is the usual way into a volume.
        let helper = "shoal create --name helper -v data:/in -v /anonymous -v $PWD/a:/new/file page idle >/dev/null
            for file in in/a new/file; do shoal cp helper:/$file - | tar -xO; done
            shoal rm -v helper job late >/dev/null; shoal volume ls -q";
        prints(lab, helper, "filled\nfilled\ndata\n")
    })
}

#[test]
fn scripts_on_one_host() -> anyhow::Result<()> {
    in_shared_lab(
        ONE,
        scenarios![
            a_created_container_keeps_its_image_until_it_is_pruned,
            filters_with_one_key_are_alternatives_except_labels,
            a_paused_container_does_nothing_and_can_be_stopped,
            an_image_is_tagged_saved_and_loaded_again,
            run_shares_cores_namespaces_and_volumes,
            a_stack_has_the_network_of_its_host_and_aliases_with_dots,
            names_are_completed_and_suggested_and_histories_are_limited,
        ],
    )
}

fn a_created_container_keeps_its_image_until_it_is_pruned(lab: &Lab) -> anyhow::Result<()> {
    lab.import_with("app", &["ENV AGE=old"])?;
    let created = "shoal create --name kept -w /new/dir app sh -c 'echo $AGE; ls' >/dev/null
        shoal rmi app || echo $?; touch a; shoal cp a kept:/new/dir/";
    prints(lab, created, "4\n")?;
    lab.import_with("app", &["ENV AGE=new"])?;
    prints(lab, "shoal start -a kept", "old\na\n")?;
    prints(lab, "shoal run -d --name failed app /none || shoal logs failed", "")?;

    prints(lab, "shoal run -d --name runs app idle >/dev/null; shoal network create unused >/dev/null", "")?;
    let pruned = "shoal container prune -f | sort | grep -v :; shoal ps -a --format '{{.Names}}'
        shoal network ls -f name=unused --format '{{.Name}}'";
    prints(lab, pruned, "failed\nkept\nruns\nunused\n")
}

fn filters_with_one_key_are_alternatives_except_labels(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    let made = "for name in aa aa2 bb cc; do
            shoal create --name $name --label $name page idle; shoal volume create $name; shoal network create $name
        done >/dev/null";
    prints(lab, made, "")?;
    for (listing, names) in [
        ("ps -a --format '{{.Names}}' -f name=^/aa$ -f name=^bb$", "aa\nbb\n"),
        ("ps -a --format '{{.Names}}' -f label=aa -f label=bb", ""),
        ("ps --format '{{.Names}}' -f status=exited -f status=created -f name=cc", "cc\n"),
        ("volume ls -q -f name=bb -f name=cc", "bb\ncc\n"),
        ("network ls --format '{{.Name}}' -f name=bb -f name=cc", "bb\ncc\n"),
    ] {
        prints(lab, &format!("shoal {listing} >listed; sort listed"), names)?;
    }
    Ok(())
}

fn a_paused_container_does_nothing_and_can_be_stopped(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    let state = "shoal ps --format '{{.State}}'";
    prints(lab, &format!("shoal run -d --name box page idle >/dev/null; shoal pause box; {state}"), "box\npaused\n")?;
    prints(lab, "shoal inspect -f '{{.State.Paused}}' box; shoal exec box true 2>&1 | grep -c paused", "true\n1\n")?;
    prints(lab, &format!("shoal unpause box; shoal exec box true; {state}"), "box\nrunning\n")?;
    prints(lab, "shoal pause box; shoal stop box; shoal wait box", "box\nbox\n0\n")?;
    prints(lab, "shoal start box; shoal pause box; shoal rm -f box", "box\nbox\nbox\n")
}

fn an_image_is_tagged_saved_and_loaded_again(lab: &Lab) -> anyhow::Result<()> {
    lab.import_with("page", &["ENV A=b"])?;
    prints(lab, "shoal tag page own/page:2; shoal images 'own/*' --format '{{.Repository}}:{{.Tag}}'", "own/page:2\n")?;
    prints(
        lab,
        "shoal image inspect -f '{{.Config.Env}} {{.Os}}' own/page:2; shoal images -q -f label=none",
        "[A=b] linux\n",
    )?;
    prints(lab, "shoal rmi $(shoal images -q own/page) || echo $?; shoal images -q | wc -l", "4\n2\n")?;
    prints(lab, "shoal save -o saved.tar own/page:2; skopeo copy -q docker-archive:saved.tar oci:read:2", "")?;
    prints(lab, "shoal rmi page $(shoal images -q own/page) >/dev/null; shoal load -q <saved.tar | wc -l", "1\n")?;
    prints(
        lab,
        "shoal run --rm --pull never own/page:2 sh -c 'echo $A'; shoal save -o none.tar none || echo $?",
        "b\n3\n",
    )?;
    prints(lab, "shoal run --rm --platform s390x own/page:2 true 2>&1 | grep -c 'is built for'", "1\n")
}

fn run_shares_cores_namespaces_and_volumes(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    let first = "echo a=b >labels; shoal run -d --name box --cidfile id --label-file labels -v /data page idle >printed
        echo $(cat id) | cmp - printed; shoal exec box touch /data/x; shoal inspect -f '{{.Config.Labels.a}}' box";
    prints(lab, first, "b\n")?;
    prints(lab, "shoal run --rm --volumes-from box:ro page sh -c 'ls /data; touch /data/y || echo no'", "x\nno\n")?;
    let wider = "shoal create --name reader -v $PWD:/here:ro page idle >/dev/null
        shoal run --rm --volumes-from reader:rw page touch /here/y || echo no";
    prints(lab, wider, "no\n")?;
    lab.import_with("db", &["VOLUME /rows/"])?;
    let declared = "shoal run --name own db touch /rows/0; shoal run --name named -v rows:/rows db touch /rows/1
        shoal run --rm --volumes-from own page ls /rows
        shoal run --rm --volumes-from own -v /rows page true; shoal run --rm --volumes-from named page ls /rows";
    prints(lab, declared, "0\n1\n")?;
    prints(lab, "shoal exec box ls /data; shoal run --rm --cpuset-cpus 0 page nproc", "x\n1\n")?;
    let weight = "cat /sys/fs/cgroup/cpu/cpu.shares || echo 512";
    prints(lab, &format!("shoal run --rm -c 512 -m 8m --memory-swap 8m page sh -c '{weight}'"), "512\n")?;
    // A child outlives the first process only without a PID namespace.
    let same = "shoal run --rm --pid host --ipc host page sh -c 'sleep 1000 & readlink /proc/self/ns/pid; readlink /proc/self/ns/ipc' >ns
        readlink /proc/self/ns/pid /proc/self/ns/ipc | cmp - ns";
    prints(lab, same, "")?;
    let logs = "shoal run --name said page echo a; shoal logs --until 1h said; shoal logs -f --until 0s said";
    prints(lab, logs, "a\na\n")
}

fn names_are_completed_and_suggested_and_histories_are_limited(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    lab.shoal("m1", ["service", "create", "--name", "web", "page", "idle"])?.success()?;
    prints(
        lab,
        "SHOAL_COMPLETE=fish shoal -- shoal service ps w; SHOAL_COMPLETE=fish shoal -- shoal node inspect m",
        "web\nm1\n",
    )?;
    let said = lab.shoal("m1", ["service", "ps", "wbe"])?.failure(3)?;
    ensure!(said.contains("did you mean web?"), "{said}");
    prints(lab, "shoal service inspect --pretty web | grep -c '^  Name: web$'", "1\n")?;
    prints(lab, "shoal service ps --no-resolve web | grep -c 'svc-[0-9]*\\.1 .*node-1'", "1\n")?;
    let tasks = "shoal service ps -q web | wc -l";
    prints(lab, &format!("for _ in 1 2 3; do shoal service update -q --force web >/dev/null; done; {tasks}"), "4\n")?;
    lab.shoal("m1", ["swarm", "update", "--task-history-limit", "1"])?.success()?;
    eventually("one ended task is left", SETTLE_TIMEOUT, || prints(lab, tasks, "2\n"))
}

const STACK: &str = r#"
x-quick: &quick { update_config: { monitor: 0s } }
services:
  exporter:
    image: page
    command: serve 9100
    networks: [outside]
    deploy: *quick
  chat:
    image: page
    command: serve
    container_name: ShopChat
    extra_hosts: ["host.docker.internal:host-gateway"]
    tmpfs: ["/work:exec,uid=7"]
    networks: { default: { aliases: [chat.shop.internal] } }
    deploy: *quick
networks:
  outside: { external: true, name: host }
"#;

fn a_stack_has_the_network_of_its_host_and_aliases_with_dots(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    fs::write(lab.dir("m1")?.join("stack.yml"), STACK)?;
    prints(lab, "shoal stack deploy -q -c ../stack.yml s >/dev/null; shoal stack diff -c ../stack.yml s", "")?;
    eventually("all answer", SETTLE_TIMEOUT, || {
        prints(lab, "curl -s localhost:9100; shoal exec s_chat wget -qO- host.docker.internal:9100", "m1\nm1\n")?;
        let names =
            "for name in chat.shop.internal tasks.chat.shop.internal shopchat; do wget -qO- $name; done | wc -l";
        prints(lab, &format!("shoal exec s_chat sh -c '{names}'"), "3\n")
    })?;
    prints(lab, "shoal exec s_chat sh -c 'cp /bin/busybox /work; /work/busybox stat -c %u /work'", "7\n")?;
    prints(lab, "shoal service scale -q s_exporter=1 >/dev/null; curl -s localhost:9100", "m1\n")?;
    prints(
        lab,
        "shoal service update -q --network-rm host s_exporter; curl -s localhost:9100 || echo closed",
        "s_exporter\nclosed\n",
    )?;

    // One change of the log has at most 1 MiB.
    let large = "head -c 349500 /dev/zero >part
        echo '{services: {a: {image: page}}, configs: {a: {file: part}, b: {file: part}, c: {file: part}}}' >large.yml
        for verb in diff deploy; do shoal stack $verb -c large.yml l 2>&1 | grep -c 'the limit is'; done";
    prints(lab, large, "1\n1\n")
}
