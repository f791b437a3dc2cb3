use super::*;
use shoal_proto::pb::{self, service_spec::Mode};

fn parsed<A: clap::Args>(line: &str) -> A {
    crate::parse(crate::units::words(line).expect("words").0).unwrap_or_else(|e| panic!("{line}: {e}"))
}

fn created(line: &str) -> Result<pb::ServiceSpec, Usage> {
    create(&parsed(line), 7).map(Into::into)
}

fn updated(spec: pb::ServiceSpec, line: &str) -> Result<pb::ServiceSpec, Usage> {
    let flags: Update = parsed(&format!("{line} web"));
    update(spec.try_into()?, &flags, &flags.network_rm).map(Into::into)
}

fn web() -> pb::ServiceSpec {
    created("--name web nginx").expect("accepted")
}

/// One flag each: what it changes, and nothing else.
#[test]
fn each_flag_of_create_sets_its_field_alone() {
    type Change = fn(&mut pb::ServiceSpec);
    fn c(s: &mut pb::ServiceSpec) -> &mut pb::ContainerSpec {
        s.container.as_mut().expect("a container")
    }
    fn r(s: &mut pb::ServiceSpec) -> &mut pb::Resources {
        s.resources.as_mut().expect("resources")
    }
    let table: &[(&str, Change)] = &[
        ("", |_| ()),
        ("--replicas 3", |s| s.mode = Some(Mode::Replicas(3))),
        ("--replicas=0", |s| s.mode = Some(Mode::Replicas(0))),
        ("--mode global", |s| s.mode = Some(Mode::Global(true))),
        ("--mode replicated", |_| ()),
        ("--endpoint-mode dnsrr", |s| s.endpoint_mode = "dnsrr".into()),
        ("--network name=blue,ip=10.0.0.9,ip6=fd00::9", |s| {
            let (network, ip, ip6) = ("blue".into(), "10.0.0.9".into(), "fd00::9".into());
            s.networks = vec![pb::NetworkAttachment {
                mac: String::new(),
                network,
                aliases: vec![],
                ip,
                ip6,
                requires_ip: true,
            }];
        }),
        ("--network blue", |s| {
            s.networks = vec![pb::NetworkAttachment { network: "blue".into(), aliases: vec![], ..Default::default() }]
        }),
        ("--network name=blue,alias=db --network red", |s| {
            s.networks = vec![
                pb::NetworkAttachment { network: "blue".into(), aliases: vec!["db".into()], ..Default::default() },
                pb::NetworkAttachment { network: "red".into(), aliases: vec![], ..Default::default() },
            ];
        }),
        ("-e A=1 --env B=x=y", |s| c(s).env = [("A".into(), "1".into()), ("B".into(), "x=y".into())].into()),
        ("--constraint node.role==worker --constraint node.labels.disk!=hdd", |s| {
            s.placement.as_mut().expect("a placement").constraints =
                vec!["node.role==worker".into(), "node.labels.disk!=hdd".into()];
        }),
        ("--restart-condition on-failure", |s| s.restart.as_mut().expect("some").condition = "on-failure".into()),
        ("--restart-delay 1m30s", |s| s.restart.as_mut().expect("some").delay_ms = Some(90_000)),
        ("--restart-max-attempts 4", |s| s.restart.as_mut().expect("some").max_attempts = 4),
        ("--restart-window 1h", |s| s.restart.as_mut().expect("some").window_ms = 3_600_000),
        ("--limit-cpu 0.5", |s| r(s).limits.as_mut().expect("some").nano_cpus = 500_000_000),
        ("--limit-memory 512m", |s| r(s).limits.as_mut().expect("some").memory_bytes = 512 << 20),
        ("--limit-pids 100", |s| r(s).pids_limit = 100),
        ("--reserve-cpu 2", |s| r(s).reservations.as_mut().expect("some").nano_cpus = 2_000_000_000),
        ("--reserve-memory 1g", |s| r(s).reservations.as_mut().expect("some").memory_bytes = 1 << 30),
        ("-l tier=front", |s| s.labels = [("tier".into(), "front".into())].into()),
        ("--container-label a", |s| c(s).labels = [("a".into(), String::new())].into()),
        ("--hostname h1", |s| c(s).hostname = Some("h1".into())),
        ("-w /srv", |s| c(s).workdir = Some("/srv".into())),
        ("-u 1000:1000", |s| c(s).user = Some("1000:1000".into())),
        ("--entrypoint '/bin/sh -c'", |s| {
            c(s).has_entrypoint = true;
            c(s).entrypoint = vec!["/bin/sh".into(), "-c".into()];
        }),
        ("--stop-signal SIGINT", |s| c(s).stop_signal = "SIGINT".into()),
        ("--tty --read-only", |s| (c(s).tty, c(s).read_only) = (true, true)),
        ("--read-only=false", |_| ()),
        ("--cap-add NET_ADMIN --cap-drop CHOWN", |s| {
            (c(s).cap_add, c(s).cap_drop) = (vec!["NET_ADMIN".into()], vec!["CHOWN".into()]);
        }),
        ("--dns 192.0.2.1 --dns-search example.org --dns-option ndots:2", |s| {
            c(s).dns_servers = vec!["192.0.2.1".into()];
            (c(s).dns_search, c(s).dns_options) = (vec!["example.org".into()], vec!["ndots:2".into()]);
        }),
        ("--mount type=volume,source=data,target=/data --mount type=bind,src=/a,dst=/b,ro", |s| {
            let mount = |kind: &str, source: &str, target: &str| pb::Mount {
                r#type: kind.into(),
                source: source.into(),
                target: target.into(),
                ..Default::default()
            };
            let bind = pb::Mount { read_only: true, ..mount("bind", "/a", "/b") };
            c(s).mounts = vec![mount("volume", "data", "/data"), bind];
        }),
        (
            "--init --ulimit nofile=10 --sysctl net.core.somaxconn=9 --device /dev/fuse --shm-size 1m --group logs",
            |s| {
                (c(s).init, c(s).shm_bytes, c(s).groups) = (true, 1 << 20, vec!["logs".into()]);
                c(s).ulimits = vec!["nofile=10:10".into()];
                c(s).sysctls = [("net.core.somaxconn".into(), "9".into())].into();
                c(s).devices = vec!["/dev/fuse:/dev/fuse:rwm".into()];
            },
        ),
        ("--security-opt apparmor=unconfined", |s| c(s).apparmor = "unconfined".into()),
        ("--security-opt no-new-privileges --security-opt seccomp=unconfined --oom-score-adj -5", |s| {
            (c(s).no_new_privileges, c(s).unconfined, c(s).oom_score_adj) = (true, true, -5);
        }),
        ("--log-driver json-file --log-opt max-size=10m", |s| {
            c(s).log_options = [("max-size".into(), "10485760".into())].into();
        }),
        ("--add-host nas:192.0.2.9", |s| {
            c(s).extra_hosts = vec![pb::ExtraHost { name: "nas".into(), address: "192.0.2.9".into() }];
        }),
        ("--stop-grace-period 2s", |s| c(s).stop_grace_ms = Some(2000)),
        ("--health-cmd 'curl -f localhost' --health-interval 1s --health-retries 2", |s| {
            let test = ["CMD-SHELL", "curl -f localhost"].map(String::from).to_vec();
            c(s).health = Some(pb::HealthCheck { test, interval_ms: 1000, retries: 2, ..Default::default() });
        }),
        ("--no-healthcheck", |s| {
            c(s).health = Some(pb::HealthCheck { test: vec!["NONE".into()], ..Default::default() });
        }),
        ("--rebalance auto", |s| s.placement.as_mut().expect("some").rebalances = true),
        ("--replace-after 2m", |s| s.placement.as_mut().expect("some").replace_after = "120s".into()),
        ("--replace-after never", |s| s.placement.as_mut().expect("some").replace_after = "never".into()),
        ("--replicas-max-per-node 2", |s| s.placement.as_mut().expect("some").max_replicas_per_node = 2),
        ("--update-parallelism 0", |s| s.update.as_mut().expect("some").parallelism = Some(0)),
        ("--update-delay 10s", |s| s.update.as_mut().expect("some").delay_ms = 10_000),
        ("--update-order start-first --update-monitor 1m --update-timeout 0s", |s| {
            let update = s.update.as_mut().expect("some");
            (update.order, update.monitor_ms, update.timeout_ms) = ("start-first".into(), Some(60_000), Some(0));
        }),
        ("--update-failure-action rollback --update-max-failure-ratio .25", |s| {
            let update = s.update.as_mut().expect("some");
            (update.failure_action, update.max_failure_ratio) = ("rollback".into(), "0.25".into());
        }),
        ("--rollback-parallelism 0 --rollback-failure-action continue", |s| {
            let rollback = s.rollback.as_mut().expect("some");
            (rollback.parallelism, rollback.failure_action) = (Some(0), "continue".into());
        }),
        ("--placement-pref spread=node.labels.zone", |s| {
            s.placement.as_mut().expect("some").preferences = vec!["spread=node.labels.zone".into()];
        }),
        ("--mode replicated-job --replicas 5 --max-concurrent 2 --schedule @daily", |s| {
            (s.mode, s.job) = (Some(Mode::Replicas(5)), Some(pb::Job { max_concurrent: 2, schedule: "@daily".into() }));
            s.restart.as_mut().expect("some").condition = "none".into();
        }),
        ("--service-port http=80", |s| {
            c(s).ports = vec![pb::NamedPort { name: "http".into(), port: 80, protocol: "tcp".into() }];
        }),
        ("--detach -q", |_| ()),
        ("--detach=true", |_| ()),
    ];
    for (flags, change) in table {
        let mut want = web();
        change(&mut want);
        assert_eq!(created(&format!("--name web {flags} nginx")), Ok(want), "{flags}");
    }
}

#[test]
fn what_follows_the_image_is_the_command_whatever_it_looks_like() {
    let spec = created("--name web busybox sleep -d --replicas 9").expect("accepted");
    assert_eq!(
        spec.container.map(|c| c.args),
        Some(vec!["sleep".into(), "-d".into(), "--replicas".into(), "9".into()])
    );
    assert_eq!(spec.mode, Some(Mode::Replicas(1)));
}

#[test]
fn a_service_without_a_name_gets_one() {
    assert!(created("nginx").expect("accepted").name.parse::<shoal_common::Name>().is_ok());
}

#[test]
fn errors_name_the_wrong_flag() {
    for (flags, field) in [
        ("--mode global --replicas 3", "replicas"),
        ("--update-order start-first -p published=80,target=80,mode=host", "the old task holds port 80"),
        ("--rollback-failure-action rollback", "a rollback is never rolled back"),
        ("--max-concurrent 2", "max-concurrent: only a job"),
        ("--mode global-job --max-concurrent 2", "max-concurrent"),
        ("--mode replicated-job --restart-condition any", "restart-condition"),
        ("--mode replicated-job --update-delay 1s", "a change stops its tasks and runs all of them again"),
        ("--workdir srv", "workdir"),
        ("--hostname a_b-", "hostname"),
        ("--network name=blue,alias=a..b", "network alias"),
        ("--replicas 60000", "replicas"),
        ("--network host --network blue", "no other network"),
        ("--network host -p 80", "no published ports"),
        ("--network none --network blue", "no other network"),
        ("--memory-swap 1g", "at least the memory limit"),
        ("--cpuset-cpus 3-1", "numbers of cores"),
        ("--ipc host --sysctl kernel.sem=1", "IPC namespace"),
        ("-e =x", "env"),
        ("--sysctl kernel.panic=1", "sysctl: \"kernel.panic\""),
        ("--log-driver gelf", "log-driver: \"gelf\""),
        ("--log-driver none --log-opt max-size=1m", "the driver none takes no options"),
        ("--security-opt apparmor=", "the name of a profile"),
        ("--mount type=volume,source=a/b,target=/x", "mount source: \"a/b\""),
        ("--mount type=tmpfs,target=/x,volume-nocopy", "no volume-… options"),
        ("--mount type=volume,source=a,target=/x,volume-opt=type=nfs", "device="),
        ("--mount type=bind,source=/a,target=/x,bind-propagation=rshared", "never propagate to its host"),
        ("--service-port a=1 --service-port a=2", "service-port: \"a\""),
    ] {
        let f = created(&format!("--name web {flags} nginx")).expect_err(flags);
        assert!(f.message.contains(field), "{flags}: {f}");
    }
}

#[test]
fn an_update_changes_what_it_names_and_nothing_else() {
    let mut old = created(
        "--name web -e A=1 -e B=2 -l x=1 --constraint node.role==worker --hostname h --replicas 3 \
         --service-port http=80 --limit-memory 1g --container-label k=v nginx:1 serve",
    )
    .expect("accepted");
    old.networks = vec![pb::NetworkAttachment { network: "net-4".into(), aliases: vec![], ..Default::default() }];
    assert_eq!(updated(old.clone(), ""), Ok(old.clone()));

    let new = updated(
        old.clone(),
        "--image nginx:2 --args 'serve --fast' --env-add C=3 --env-rm A --label-add y=2 --label-rm x \
         --constraint-rm node.role==worker --constraint-add node.hostname==w1 --network-rm net-4 --network-add red \
         --replicas 5 --service-port-rm http --service-port-add dns=53/udp --hostname '' --limit-cpu 1 \
         --container-label-rm k --restart-condition none --update-parallelism 2",
    )
    .expect("accepted");
    let mut want = old;
    want.mode = Some(Mode::Replicas(5));
    want.labels = [("y".to_owned(), "2".to_owned())].into();
    want.networks = vec![pb::NetworkAttachment { network: "red".into(), aliases: vec![], ..Default::default() }];
    want.placement = Some(pb::Placement { constraints: vec!["node.hostname==w1".into()], ..Default::default() });
    want.restart.as_mut().expect("some").condition = "none".into();
    want.update.as_mut().expect("some").parallelism = Some(2);
    want.resources.as_mut().and_then(|r| r.limits.as_mut()).expect("some").nano_cpus = 1_000_000_000;
    let c = want.container.as_mut().expect("some");
    c.image = "nginx:2".into();
    c.args = vec!["serve".into(), "--fast".into()];
    c.env = [("B".to_owned(), "2".to_owned()), ("C".to_owned(), "3".to_owned())].into();
    c.ports = vec![pb::NamedPort { name: "dns".into(), port: 53, protocol: "udp".into() }];
    c.hostname = None;
    c.labels.clear();
    assert_eq!(new, want);
}

#[test]
fn replace_after_stays_until_an_update_restores_its_default() {
    let never = updated(web(), "--replace-after never").expect("accepted");
    assert_ne!(never, web());
    assert_eq!(updated(never.clone(), ""), Ok(never.clone()));
    for flags in ["--replace-after default", "--replace-after ''"] {
        assert_eq!(updated(never.clone(), flags), Ok(web()), "{flags}");
    }
    for wrong in ["soon", "169h", "-1s"] {
        assert!(crate::parse::<Update>([&format!("--replace-after={wrong}"), "web"]).is_err(), "{wrong}");
    }
}

#[test]
fn removing_a_missing_setting_is_an_error() {
    for flags in
        ["--label-rm x", "--constraint-rm node.role==worker", "--service-port-rm http", "--container-label-rm a"]
    {
        assert!(updated(web(), flags).is_err(), "{flags}");
    }
}

#[test]
fn a_global_service_has_no_replicas_to_scale() {
    let global = created("--name web --mode global nginx").expect("accepted");
    assert!(scale(global.try_into().unwrap(), 3).is_err());
    assert!(scale(web().try_into().unwrap(), 3).is_ok());
}

#[test]
fn an_update_changes_one_item_of_a_list() {
    let flags = "--dns 192.0.2.1 --dns 192.0.2.2 --add-host nas:192.0.2.9 --cap-add NET_ADMIN --cap-add CHOWN";
    let before = created(&format!("--name web {flags} nginx")).expect("accepted");
    let flags = "--dns-rm 192.0.2.1 --dns-add 192.0.2.3 --host-rm nas --cap-drop CHOWN --force";
    let after = updated(before.clone(), flags).expect("accepted");
    let container = after.container.expect("a container");
    assert_eq!(container.dns_servers, ["192.0.2.2", "192.0.2.3"]);
    assert!(container.extra_hosts.is_empty());
    assert_eq!((container.cap_add, container.cap_drop), (vec!["NET_ADMIN".to_owned()], vec!["CHOWN".to_owned()]));
    assert_eq!(after.forced, 1);
    for (flags, why) in [
        ("--dns-rm 192.0.2.7", "dns-rm: the service has no 192.0.2.7"),
        ("--host-rm nas:192.0.2.1", "host-rm: the service has no host nas:192.0.2.1"),
    ] {
        let failure = updated(before.clone(), flags).expect_err(flags);
        assert!(failure.message.contains(why), "{flags}: {}", failure.message);
    }
}

#[test]
fn an_update_adds_replaces_and_removes_mounts() {
    let before = created("--name web --mount source=a,target=/a --mount source=b,target=/b nginx").expect("accepted");
    let flags = "--mount-rm /a --mount-add source=c,target=/b --mount-add type=tmpfs,target=/t";
    let after = updated(before.clone(), flags).expect("accepted").container.expect("a container").mounts;
    let shown: Vec<_> = after.iter().map(|m| (m.source.as_str(), m.target.as_str())).collect();
    assert_eq!(shown, [("c", "/b"), ("", "/t")]);
    let failure = updated(before, "--mount-rm /c").expect_err("there is none");
    assert!(failure.message.contains("mount-rm: the service has no mount at /c"), "{failure}");
}

#[test]
fn an_update_changes_single_limits_settings_devices_and_groups() {
    let flags = "--ulimit nofile=1 --ulimit core=0 --sysctl net.a=1 --device /dev/fuse --group a --log-opt max-file=2";
    let before = created(&format!("--name web {flags} nginx")).expect("accepted");
    let flags = "--ulimit-add nofile=5 --ulimit-rm core --sysctl-rm net.a --sysctl-add net.b=2 --device-rm /dev/fuse \
                 --group-rm a --group-add b --init --log-driver none";
    let after = updated(before.clone(), flags).expect("accepted").container.expect("a container");
    assert_eq!((after.ulimits, after.groups), (vec!["nofile=5:5".to_owned()], vec!["b".to_owned()]));
    assert_eq!(after.sysctls, [("net.b".to_owned(), "2".to_owned())].into());
    assert!(after.devices.is_empty() && after.init && after.log_driver == "none" && after.log_options.is_empty());
    for flags in ["--ulimit-rm stack", "--sysctl-rm net.c", "--device-rm /dev/x", "--group-rm c"] {
        assert!(updated(before.clone(), flags).is_err(), "{flags}");
    }
}

#[test]
fn rules_are_added_and_removed_in_any_spelling() {
    let spec =
        created("--name db --allow-from web:5432/tcp --allow-to 192.0.2.7:443 --resolve-early postgres").unwrap();
    let kept = updated(spec.clone(), "--allow-from job --allow-from-add web:5432 --allow-to-add ::/0").unwrap();
    assert_eq!(
        (kept.allow_from.join(" "), kept.allow_to.join(" ")),
        ("job web:5432".into(), "192.0.2.7/32:443 ::/0".into())
    );
    assert!(kept.resolve_early);
    let bare =
        updated(spec.clone(), "--allow-from-rm web:5432 --allow-to-rm 192.0.2.7/32:443/tcp --resolve-early=false");
    assert_eq!(bare.unwrap(), created("--name db postgres").unwrap());
    let refusal = updated(spec, "--allow-from-rm web").unwrap_err();
    assert_eq!(refusal.message, "allow-from-rm: the service has no rule web");
}

#[test]
fn a_route_is_replaced_and_removed_by_its_name_and_path() {
    let spec = created("--name web --route a.test:80 --route a.test/api:81 web").unwrap();
    let routes = |flags| updated(spec.clone(), flags).map(|it| it.routes.join(" ")).map_err(|it| it.message);
    assert_eq!(routes("--route a.test:90").unwrap(), "a.test/api:81 a.test:90");
    assert_eq!(routes("--route-rm A.test/api/ --route-rm a.test:80").unwrap(), "");
    assert_eq!(routes("--route-rm b.test").unwrap_err(), "route-rm: the service has no route b.test");
}
