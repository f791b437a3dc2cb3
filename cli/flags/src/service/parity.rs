//! Tests that flags and a stack file give the same spec for the same service, or that both refuse it.

use proptest::{
    prelude::*,
    test_runner::{Config, RngSeed, TestRunner},
};
use serde_json::{Value, json};
use shoal_compose::{Source, Surroundings};
use std::cell::Cell;

use super::{Spec, checked, create};

/// A flag, the key below the service, the key's value, and what `$` stands for in both.
const SETTINGS: &[(&str, &str, &str, &[&str])] = &[
    ("--mode=$", "deploy.mode", r#""$""#, &["replicated", "global"]),
    ("--endpoint-mode=$", "deploy.endpoint_mode", r#""$""#, &["vip", "dnsrr"]),
    ("--label=a=$", "deploy.labels", r#"["a=$"]"#, TEXTS),
    ("--container-label=a=$", "labels", r#"{"a":"$"}"#, TEXTS),
    ("--env=A=$", "environment", r#"["A=$"]"#, &["", "#b c", "ä=1", "{{.Task.Slot}}", "{{.Wat}}"]),
    ("--constraint=$", "deploy.placement.constraints", r#"["$"]"#, CONSTRAINTS),
    ("--placement-pref=spread=$", "deploy.placement.preferences", r#"[{"spread":"$"}]"#, &["node.labels.zone"]),
    ("--replicas-max-per-node=$", "deploy.placement.max_replicas_per_node", "$", &["0", "2"]),
    ("--replace-after=$", "deploy.x-shoal-replace-after", r#""$""#, &["never", "0s", "1m30s", "1.5s"]),
    ("--limit-memory=$", "deploy.resources.limits.memory", r#""$""#, &["1.5g", "512MiB", "0", "1k"]),
    ("--limit-cpu=$", "deploy.resources.limits.cpus", r#""$""#, &["0.25", "2"]),
    ("--limit-pids=$", "deploy.resources.limits.pids", "$", &["-1", "0", "100"]),
    ("--reserve-memory=$", "deploy.resources.reservations.memory", r#""$""#, &["64m"]),
    ("--restart-condition=$", "deploy.restart_policy.condition", r#""$""#, &["none", "on-failure", "any"]),
    ("--restart-delay=$", "deploy.restart_policy.delay", r#""$""#, TIMES),
    ("--restart-max-attempts=$", "deploy.restart_policy.max_attempts", "$", &["0", "3"]),
    ("--update-parallelism=$", "deploy.update_config.parallelism", "$", &["0", "4"]),
    ("--update-monitor=$", "deploy.update_config.monitor", r#""$""#, TIMES),
    ("--update-timeout=$", "deploy.update_config.x-shoal-timeout", r#""$""#, TIMES),
    ("--update-order=$", "deploy.update_config.order", r#""$""#, &["start-first", "stop-first"]),
    ("--rollback-delay=$", "deploy.rollback_config.delay", r#""$""#, TIMES),
    ("--publish=$", "ports", r#"["$"]"#, &["80", "8080:80/udp", "127.0.0.1:81:80", "0.0.0.0:81:80", "90-91:80-81"]),
    ("--hostname=$", "hostname", r#""$""#, &["db.example.com", "{{.Node.Hostname}}"]),
    ("--workdir=$", "working_dir", r#""$""#, &["/srv", "/a b"]),
    ("--user=$", "user", r#""$""#, &["7:7", "www"]),
    ("--entrypoint=$", "entrypoint", r#""$""#, &["sh -c 'a b'"]),
    ("--stop-grace-period=$", "stop_grace_period", r#""$""#, TIMES),
    ("--stop-signal=$", "stop_signal", r#""$""#, &["SIGRTMIN+3", "INT"]),
    ("--health-cmd=$", "healthcheck.test", r#""$""#, &["nc -z localhost 80"]),
    ("--health-interval=$", "healthcheck.interval", r#""$""#, TIMES),
    ("--dns=$", "dns", r#""$""#, &["192.0.2.1", "fd00::1"]),
    ("--add-host=$", "extra_hosts", r#"["$"]"#, &["a:192.0.2.1", "a=[fd00::1]", "a:host-gateway"]),
    ("--cap-add=$", "cap_add", r#"["$"]"#, &["cap_net_admin", "ALL"]),
    ("--read-only=$", "read_only", "$", &["true", "false"]),
    ("--init=$", "init", "$", &["true", "false"]),
    ("--ulimit=nofile=$", "ulimits.nofile", "$", &["-1", "1024"]),
    ("--device=$", "devices", r#"["$"]"#, &["/dev/fuse", "/dev/sda:/dev/disk:r"]),
    ("--shm-size=$", "shm_size", r#""$""#, &["1.5g"]),
    ("--log-opt=max-size=$", "logging.options", r#"{"max-size":"$"}"#, &["1.5g", "10m"]),
    ("--security-opt=$", "security_opt", r#"["$"]"#, &["no-new-privileges:true", "apparmor=own"]),
    ("--cpuset-cpus=$", "cpuset", r#""$""#, &["0-1", "0,2"]),
    ("--cpu-shares=$", "cpu_shares", "$", &["0", "512"]),
    ("--memory-swap=$", "memswap_limit", r#""$""#, &["-1", "1g"]),
    ("--pid=$", "pid", r#""$""#, &["host", "private"]),
    ("--secret=source=key,target=$", "secrets", r#"[{"source":"key","target":"$"}]"#, &["a/b", "/b"]),
    ("--mount=type=volume,target=$", "volumes", r#"["$"]"#, &["/data"]),
    ("--allow-from=$", "x-shoal-allow-from", r#"["$"]"#, &["proxy", "other_web:80", "dns:53/udp"]),
    ("--allow-to=$", "x-shoal-allow-to", r#"["$"]"#, &["0.0.0.0/0", "192.0.2.7:443", "[2001:db8::1]:53/udp"]),
    (
        "--route=$",
        "x-shoal-routes",
        r#"["$"]"#,
        &["A.test/api/:80", "host=a.test,port=9,protocol=h2c,cert=key,weight=5"],
    ),
    ("--snapshot-every=$", "x-shoal-snapshots.every", r#""$""#, &["0"]),
    ("--snapshot-keep=$", "x-shoal-snapshots.keep", r#""$""#, &["14d", "36h"]),
    ("--snapshot-before=$", "x-shoal-snapshots.before", r#""$""#, &["", "redis-cli save"]),
    ("--recover-after=$", "x-shoal-snapshots.recover-after", r#""$""#, &["0s"]),
    ("--resolve-early=$", "x-shoal-resolve-early", "$", &["true", "false"]),
];
const TEXTS: &[&str] = &["", "b c", "{{upstreams 80}}"];
const TIMES: &[&str] = &["0s", "1m30s", "1.5s"];
const CONSTRAINTS: &[&str] = &["node.labels.site != New York", "node.role==manager", "engine.labels.os == debian"];

/// The flags for the labels and the network that a stack adds to each of its services.
const OF_STACK: [&str; 5] = [
    "--name=s_app",
    "--network=name=s_default,alias=app",
    "--label=com.docker.stack.namespace=s",
    "--label=com.docker.stack.image=bb",
    "--container-label=com.docker.stack.namespace=s",
];

fn by_file(service: Value) -> Option<Spec> {
    let text = json!({"services": {"app": service}, "secrets": {"key": {"external": true}}}).to_string();
    let file = Source { name: "f".to_owned(), text };
    let loaded = shoal_compose::load(&[file], &Surroundings::default(), &|_| Err(std::io::ErrorKind::NotFound.into()));
    let stack = loaded.ok()?.project.in_stack("s").ok()?;
    checked(stack.spec("s_app", &stack.project.services["s_app"]).ok()?.0).ok()
}

#[test]
fn a_rule_that_names_a_service_of_the_file_gets_the_prefix_of_the_stack() {
    let spec = by_file(json!({"image": "bb", "x-shoal-allow-from": ["app:2380", "App", "apple"]})).unwrap();
    assert_eq!(Vec::from_iter(spec.allowed.from.iter().map(ToString::to_string)), ["apple", "s_app", "s_app:2380"]);
    for (key, wrong) in [("x-shoal-allow-from", "app:http"), ("x-shoal-allow-to", "example.org:443")] {
        assert_eq!(by_file(json!({"image": "bb", key: [wrong]})), None);
    }
}

#[test]
fn both_doors_say_what_a_path_holds_and_refuse_the_same() {
    for (kind, source, data, is_valid) in [
        ("bind", "/srv", "local", true),
        ("bind", "/srv", "shared", true),
        ("bind", "/srv", "none", true),
        ("bind", "/srv", "nfs", false),
        ("tmpfs", "", "none", false),
    ] {
        let flags = [&OF_STACK[..], &[&format!("--mount=type={kind},src={source},dst=/data,bind-data={data}"), "bb"]]
            .concat()
            .into_iter()
            .map(str::to_owned)
            .collect::<Vec<_>>();
        let by_flags = create(&crate::parse(&flags).unwrap(), 0).ok();
        let found = by_flags.as_ref().and_then(|spec| spec.container.mounts[0].bind.data);
        assert_eq!(found.map(|data| data.to_string()).as_deref(), is_valid.then_some(data));
        let mount = json!({"type": kind, "source": source, "target": "/data", "bind": {"x-shoal-data": data}});
        assert_eq!(by_flags, by_file(json!({"image": "bb", "volumes": [mount]})), "{kind} {data}");
    }
}

#[test]
fn flags_and_a_stack_file_give_the_same_spec() {
    let config = Config { cases: 500, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() };
    let choices = prop::collection::vec(prop::option::weighted(0.3, any::<prop::sample::Index>()), SETTINGS.len());
    let accepted = Cell::new(0);
    let done = TestRunner::new(config).run(&choices, |choices| {
        let (mut flags, mut service) = (Vec::from(OF_STACK.map(str::to_owned)), json!({"image": "bb"}));
        for ((flag, key, value, texts), choice) in SETTINGS.iter().zip(choices) {
            let Some(text) = choice.map(|choice| *choice.get(texts)) else { continue };
            flags.push(flag.replace('$', text));
            let slot = key.split('.').fold(&mut service, |node, key| &mut node[key]);
            *slot = serde_json::from_str(&value.replace('$', text)).unwrap();
        }
        flags.push("bb".to_owned());
        let by_flags = create(&crate::parse(&flags).unwrap(), 0).ok();
        accepted.set(accepted.get() + usize::from(by_flags.is_some()));
        prop_assert_eq!(by_flags, by_file(service), "{:?}", flags);
        Ok(())
    });
    done.unwrap();
    assert!((250..500).contains(&accepted.get()), "{} were accepted", accepted.get());
}
