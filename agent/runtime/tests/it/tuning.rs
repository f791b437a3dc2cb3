//! Less common options, as a container sees them. Needs root, `ip` and a static busybox.

use crate::common::{Host, ran, within};
use shoal_common::service::{LogPolicy, Tuning};
use shoal_runtime::{ContainerConfig, Error, ExecConfig, Options, Runtime};
use std::time::Duration;

fn with(host: &Host, script: &str, tuning: Tuning) -> ContainerConfig {
    ContainerConfig { options: Options { tuning, ..Options::default() }, ..host.container("t1", script) }
}

/// What another process in the container says.
async fn exec(runtime: &Runtime, script: &str) -> String {
    use futures::StreamExt as _;
    let args = ["sh", "-c", script].map(String::from).to_vec();
    let config = ExecConfig { args, ..ExecConfig::default() };
    let mut session = runtime.exec("t1", config).await.unwrap();
    let mut said = Vec::new();
    while let Some((_, bytes)) = within(session.output.next()).await {
        said.extend_from_slice(&bytes);
    }
    String::from_utf8(said).unwrap()
}

#[tokio::test]
async fn limits_settings_groups_and_memory_are_those_that_were_given() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let script = "ulimit -n; ulimit -Hn; ulimit -c; cat /proc/sys/net/core/somaxconn /proc/sys/kernel/shmmni; id -G; \
                  mount | grep ' /dev/shm ' | grep -o size=[0-9]*k; cat /proc/self/oom_score_adj";
    let tuning = || Tuning {
        ulimits: ["nofile=100:200", "core=0"].map(|text| text.parse().unwrap()).to_vec(),
        sysctls: [("net.core.somaxconn", "77"), ("kernel.shmmni", "88")].map(|(k, v)| (k.into(), v.into())).into(),
        groups: vec!["logs".into(), "99".into()],
        shm_bytes: 1 << 20,
        oom_score_adj: 300,
        ..Tuning::default()
    };
    let (said, _) = ran(&runtime, with(&host, script, tuning())).await;
    assert_eq!(said, ["100", "200", "0", "77", "88", "0 70 99", "size=1024k", "300"]);
    runtime.start(with(&host, "sleep 1000", tuning())).await.unwrap();
    assert_eq!(exec(&runtime, "ulimit -n; id -G; cat /proc/self/oom_score_adj").await, "100\n0 70 99\n300\n");
    within(runtime.remove("t1")).await.unwrap();
    let wrong = Tuning { groups: vec!["audio".into()], ..Tuning::default() };
    let error = runtime.start(with(&host, "true", wrong)).await.unwrap_err().to_string();
    assert!(error.contains("there is no group audio"), "{error}");
}

#[tokio::test]
async fn a_refused_sysctl_is_named_with_its_cause() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    for (name, value, why) in [
        ("net.ipv4.no_such", "1", "no such setting"),
        ("net.ipv4.tcp_fin_timeout", "soon", "does not accept this value"),
        ("kernel.shmmni", "many", "does not accept this value"),
    ] {
        let sysctls = [("net.core.somaxconn", "77"), (name, value)].map(|(k, v)| (k.into(), v.into())).into();
        let start = runtime.start(with(&host, "true", Tuning { sysctls, ..Tuning::default() }));
        let error = start.await.unwrap_err().to_string();
        assert!(error.contains(&format!("sysctl {name} to {value:?}")) && error.contains(why), "{error}");
    }
}

#[tokio::test]
async fn a_container_opens_the_devices_that_were_chosen() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let script =
        "(: < /dev/log) && echo read; (: >> /dev/log) 2>/dev/null && echo written; ls /dev/kmsg 2>/dev/null; true";
    let config = |script: &str, device: &str| {
        let mut config = with(&host, script, Tuning { devices: vec![device.parse().unwrap()], ..Tuning::default() });
        // Reading the kernel's log also needs this capability.
        config.options.cap_add = vec!["SYSLOG".into()];
        config
    };
    assert_eq!(ran(&runtime, config(script, "/dev/kmsg:/dev/log:r")).await.0, ["read"]);
    assert_eq!(ran(&runtime, config(script, "/dev/kmsg:/dev/log")).await.0, ["read", "written"]);
    let error = runtime.start(config("true", "/dev/none")).await.unwrap_err();
    assert!(matches!(&error, Error::NoDevice(path) if path == "/dev/none"), "{error}");
}

#[tokio::test]
async fn privileges_can_be_barred_and_the_filter_left_out() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let script = "grep -E 'NoNewPrivs|Seccomp:' /proc/self/status";
    for (no_new_privileges, unconfined, lines) in [
        (false, false, ["NoNewPrivs:\t0", "Seccomp:\t2"]),
        (true, false, ["NoNewPrivs:\t1", "Seccomp:\t2"]),
        (true, true, ["NoNewPrivs:\t1", "Seccomp:\t0"]),
    ] {
        let tuning = || Tuning { no_new_privileges, unconfined, ..Tuning::default() };
        assert_eq!(ran(&runtime, with(&host, script, tuning())).await.0, lines);
        runtime.start(with(&host, "sleep 1000", tuning())).await.unwrap();
        assert_eq!(exec(&runtime, script).await, lines.join("\n") + "\n");
        within(runtime.remove("t1")).await.unwrap();
    }
}

#[tokio::test]
async fn an_init_passes_signals_on_and_collects_orphans() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let init = || Tuning { init: true, ..Tuning::default() };
    let script = "cat /proc/1/comm; echo $$ | grep -c '^1$'; exit 7";
    assert_eq!(ran(&runtime, with(&host, script, init())).await, (vec!["init".into(), "0".into()], 7));
    // The first process runs the host's `shoal` program, which the container must not be able to change.
    let script = "touch /proc/1/exe 2>&1; (sleep 0.1 &) ; sleep 0.5; \
                  ps | grep -c '\\[sleep\\]'; kill -9 $$";
    let mut config = with(&host, script, init());
    config.options.cap_add = vec!["ALL".into()];
    assert_eq!(
        ran(&runtime, config).await,
        (vec!["touch: /proc/1/exe: Read-only file system".into(), "0".into()], 137)
    );

    // Without a handler, a first process would ignore this.
    runtime.start(with(&host, "exec sleep 1000", init())).await.unwrap();
    let exit = runtime.stop("t1", Duration::from_secs(60)).await.unwrap();
    assert_eq!(exit.code, 143, "{exit:?}");
    within(runtime.remove("t1")).await.unwrap();

    let mut missing = with(&host, "", init());
    missing.spec.args = vec!["/no/such/program".into()];
    let error = runtime.start(missing).await.unwrap_err().to_string();
    assert!(error.contains("/no/such/program"), "{error}");
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    assert!(!mounts.contains(host.dir.path().to_str().unwrap()), "a mount is left");
}

#[tokio::test]
async fn an_init_shows_the_containers_streams_and_environment_and_nothing_of_the_host() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let init = || Tuning { init: true, ..Tuning::default() };
    let script = "echo logged >/proc/1/fd/1; grep -c HOSTNAME=host-of-t1 /proc/1/environ; echo $(ls /proc/1/fd); \
                  touch /proc/1/exe 2>/dev/null || echo kept; cat /proc/1/map_files/* 2>/dev/null | grep -c .";
    for user in ["root", "web"] {
        let mut config = with(&host, script, init());
        config.spec.user = Some(user.into());
        assert_eq!(ran(&runtime, config).await.0, ["logged", "1", "0 1 2", "kept", "0"], "{user}");
    }
    // With this capability, the container could open the host's libraries.
    let mut config = with(&host, "ls /proc/1/root/ >/dev/null 2>&1 || echo closed", init());
    config.options.cap_add = vec!["SYS_ADMIN".into()];
    assert_eq!(ran(&runtime, config).await.0, ["closed"]);
}

#[tokio::test]
async fn a_real_time_signal_stops_a_container_and_gives_its_exit_code() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let mut config = with(&host, "exec sleep 1000", Tuning { init: true, ..Tuning::default() });
    config.options.stop_signal = Some("SIGRTMIN+3".into());
    runtime.start(config).await.unwrap();
    let args = ["sh", "-c", "kill -40 $$"].map(String::from).to_vec();
    let session = runtime.exec("t1", ExecConfig { args, ..ExecConfig::default() }).await.unwrap();
    assert_eq!(within(session.exit).await.unwrap(), 128 + 40);
    assert_eq!(within(runtime.stop("t1", Duration::from_secs(60))).await.unwrap().code, 128 + 37);
}

#[tokio::test]
async fn a_check_that_takes_too_long_leaves_no_process() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let mut config = with(&host, "exec sleep 1000", Tuning::default());
    config.options.cap_add = vec!["SYS_PTRACE".into()];
    runtime.start(config).await.unwrap();
    let check = async |script: &str, time_limit| {
        let args = ["sh", "-c", script].map(String::from).to_vec();
        let config = ExecConfig { args, time_limit: Some(time_limit), ..ExecConfig::default() };
        within(runtime.exec("t1", config).await.unwrap().exit).await.unwrap()
    };
    for script in ["sleep 500 | cat", "sleep 500; true", "(/bin/busybox setsid sleep 500 &); sleep 500"] {
        assert_eq!(check(script, Duration::from_millis(200)).await, 137, "{script}");
        let others = "for p in /proc/[0-9]*; do [ $p = /proc/$$ ] || echo $p; done";
        assert_eq!(exec(&runtime, others).await, "/proc/1\n", "{script}");
    }
    // The check's parent runs the host's `shoal` program, which the container must not be able to change.
    let touch = "touch /proc/$PPID/exe 2>&1 | grep -q Read-only && exit 7";
    assert_eq!(check(touch, Duration::from_secs(60)).await, 7);
}

#[tokio::test]
async fn a_log_has_its_size_or_does_not_exist() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let log = |log| Tuning { log, ..Tuning::default() };
    let none = LogPolicy { none: true, ..LogPolicy::default() };
    assert!(ran(&runtime, with(&host, "echo hello", log(none))).await.0.is_empty());
    let small = LogPolicy { file_bytes: 64 << 10, files: 1, ..LogPolicy::default() };
    let (said, _) = ran(&runtime, with(&host, "seq 1 10000", log(small))).await;
    assert!(said.len() < 1500 && said.last().unwrap() == "10000", "{}", said.len());
}
