//! Tests the projects that result from all passes.

use proptest::prelude::*;
use shoal_common::{
    port::{Protocol, PublishMode},
    service::RestartCondition,
};
use shoal_compose::{
    Billionths, Bytes, FileMode, Loaded, Mode, MountSource, Project, Source, Surroundings, load, merge,
};
use std::{collections::BTreeMap, io, time::Duration};

fn source(name: &str, text: &str) -> Source {
    Source { name: name.to_owned(), text: text.to_owned() }
}

fn files(path: &str) -> io::Result<Vec<u8>> {
    let text = match path {
        "/app/.env" => "INNER=wrong",
        "/app/sub/.env" => "INNER=right\nOUTER=wrong",
        "/app/sub/compose.yaml" => {
            "services: {inner: {image: \"$OUTER-$INNER\", volumes: [./x:/x], env_file: a.env}}\nvolumes: {inner: }"
        }
        "/app/sub/a.env" => "A=file\nB=$OUTER",
        "/app/key" => "content",
        _ => return Err(io::ErrorKind::NotFound.into()),
    };
    Ok(text.as_bytes().to_vec())
}

fn surroundings() -> Surroundings {
    let environment = [("OUTER", "o"), ("HOME", "/root")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    Surroundings { directory: "/app".to_owned(), environment: environment.into(), ..Surroundings::default() }
}

fn loaded(texts: &[&str]) -> Loaded {
    let sources: Vec<Source> = texts.iter().map(|text| source("compose.yaml", text)).collect();
    load(&sources, &surroundings(), &files).unwrap_or_else(|wrong| panic!("{wrong:#?}"))
}

fn project(text: &str) -> Project {
    loaded(&[text]).project
}

#[test]
fn a_job_that_inherits_endless_restarts_is_named_with_the_key_to_write() {
    let job = "mode: replicated-job, x-shoal-schedule: '@daily'";
    for (shared, deploy, place, keys) in [
        ("restart: unless-stopped", "", "1:", r#"`restart: "no"`"#),
        ("init: true", "restart_policy: {condition: any}", "3:", "`condition: none`"),
    ] {
        let text = format!(
            "x-app: &app {{image: i, {shared}}}\nservices:\n  backup: {{<<: *app, deploy: {{{job}, {deploy}}}}}"
        );
        let loaded = loaded(&[&text]);
        let stack = loaded.project.clone().in_stack("shop").unwrap();
        let service = &stack.project.services["shop_backup"];
        let invalid = stack.spec("shop_backup", service).unwrap().0.check().unwrap_err();
        let said = loaded.refusal(service, invalid).to_string();
        assert!(said.starts_with(&format!("compose.yaml:{place}")), "{said}");
        assert!(said.contains(&format!("give backup its own {keys}")), "{said}");
    }
}

#[test]
fn values_are_typed() {
    let project = project(
        "services:\n  web:\n    image: nginx\n    ports: [80:8080/udp, {target: 22, published: '2222', mode: host}]\n    \
         stop_grace_period: 1m30s\n    shm_size: 64m\n    command: sh -c \"echo 'a b'\"\n    restart: on-failure:3\n    \
         volumes: [~/www:/www:ro, /anonymous]\n    tmpfs: /run:size=1.5k,mode=1777\n    \
         deploy: {mode: replicated, resources: {limits: {cpus: '0.5'}}, update_config: {max_failure_ratio: .25, delay: 1.5s}}",
    );
    let web = &project.services["web"];
    let ports: Vec<_> = web.ports.iter().map(|p| (p.published, p.target, p.protocol, p.mode)).collect();
    assert_eq!(
        ports,
        [(Some(80), 8080, Protocol::Udp, PublishMode::Ingress), (Some(2222), 22, Protocol::Tcp, PublishMode::Host)]
    );
    assert_eq!(web.stop_grace_period, Some(Duration::from_secs(90)));
    assert_eq!(web.shm_size.as_deref(), Some(&Bytes(64 << 20)));
    assert_eq!(web.command.as_deref().unwrap(), ["sh", "-c", "echo 'a b'"]);
    let restart = web.deploy.restart_policy.as_ref().unwrap();
    assert_eq!((restart.condition, restart.max_attempts), (Some(RestartCondition::OnFailure), Some(3)));
    assert_eq!(web.deploy.resources.limits.cpus.as_deref(), Some(&Billionths(500_000_000)));
    let update = web.deploy.update_config.as_ref().unwrap();
    assert_eq!((update.max_failure_ratio, update.delay), ("0.25".parse().unwrap(), Some(Duration::from_millis(1500))));
    match &web.volumes[..] {
        [bind, anonymous, tmpfs] => {
            assert!(
                matches!(&bind.source, MountSource::Bind { path, .. } if path.value == "/root/www") && bind.read_only
            );
            assert!(matches!(&anonymous.source, MountSource::Volume { name: None, .. }));
            let MountSource::Tmpfs(options) = &tmpfs.source else { panic!("{tmpfs:?}") };
            assert_eq!((options.size.as_deref(), options.mode), (Some(&Bytes(1536)), Some(FileMode(0o1777))));
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(web.image.at.to_string(), "compose.yaml:3:5");
}

#[test]
fn variables_come_from_the_environment_and_then_from_files() {
    let text = "services: {web: {image: '$OUTER ${A:-${B}} $C', environment: [OUTER, A=$$]}}";
    let env_files = vec![source(".env", "OUTER=file\nB=first\nC=$B"), source("more.env", "B=second")];
    let around = Surroundings { env_files, ..surroundings() };
    let loaded = load(&[source("compose.yaml", text)], &around, &files).unwrap();
    let web = &loaded.project.services["web"];
    assert_eq!(web.image.value, "o second first");
    assert_eq!((web.environment["OUTER"].value.as_str(), web.environment["A"].value.as_str()), ("o", "$"));

    let notes = load(&[source("compose.yaml", text)], &surroundings(), &files).unwrap().notes;
    let said: Vec<String> = notes.iter().map(ToString::to_string).collect();
    assert_eq!(said.len(), 2, "{said:?}");
    assert!(said[0].starts_with("compose.yaml:1:18: the variable B is not set: it counts as empty"), "{said:?}");
}

#[test]
fn a_later_file_changes_an_earlier_one() {
    let earlier = "services:\n  web:\n    image: nginx:1\n    command: [a, b]\n    environment: [A=1, B=1]\n    \
                   ports: [80:80, 81:81, 53:53/udp]\n    volumes: [data:/data, logs:/logs]\n    \
                   secrets: [key, {source: old, target: cert}]\n    dns: 1.1.1.1\n    labels: {gone: 'yes', stays: 'yes'}\n    \
                   logging: {driver: json-file, options: {max-size: 1m}}\nvolumes: {data: , logs: , new: }\n\
                   secrets: {key: &s {file: key}, old: *s, new: *s}";
    let later = "services:\n  web:\n    image: nginx:2\n    command: c\n    environment: {B: 2}\n    \
                 ports: ['80:8080', 53:5353]\n    volumes: [new:/data]\n    secrets: [{source: new, target: cert}]\n    \
                 dns: [1.1.1.1, 9.9.9.9]\n    labels: {gone: !reset null}\n    logging: {driver: local}";
    let web = loaded(&[earlier, later]).project.services["web"].value.clone();
    assert_eq!((web.image.value.as_str(), web.command.unwrap()), ("nginx:2", vec!["c".to_owned()]));
    let environment: Vec<_> = web.environment.values().map(|value| value.value.as_str()).collect();
    assert_eq!(environment, ["1", "2"]);
    let ports: Vec<_> = web.ports.iter().map(|port| (port.published.unwrap(), port.target)).collect();
    assert_eq!(ports, [(81, 81), (53, 53), (80, 8080), (53, 5353)], "53/udp and 53/tcp are two ports");
    let targets: Vec<_> = web.volumes.iter().map(|mount| mount.target.value.as_str()).collect();
    assert_eq!(targets, ["/logs", "/data"]);
    let secrets: Vec<_> = web.secrets.iter().map(|grant| grant.source.value.as_str()).collect();
    assert_eq!(secrets, ["key", "new"]);
    assert_eq!(web.dns.len(), 2);
    assert_eq!(web.labels.into_keys().collect::<Vec<_>>(), ["stays"]);
    assert!(web.logging.unwrap().options.is_empty(), "they belong to the other driver");

    let replaced = loaded(&[earlier, "services: {web: {ports: !override ['1:1'], dns: !reset []}}"]);
    let web = &replaced.project.services["web"];
    assert_eq!((web.ports.len(), web.dns.len()), (1, 0));
}

#[test]
fn an_included_project_has_its_own_directory_and_variables() {
    let project = project("include: [sub/compose.yaml]\nservices: {inner: {labels: {a: b}}}");
    let inner = &project.services["inner"];
    assert_eq!(inner.image.value, "o-right");
    assert!(matches!(&inner.volumes[0].source, MountSource::Bind { path, .. } if path.value == "/app/sub/x"));
    assert_eq!((inner.environment["A"].value.as_str(), inner.environment["B"].value.as_str()), ("file", "o"));
    assert_eq!(inner.environment["A"].at.to_string(), "sub/a.env:1:1");
    assert!(inner.labels.contains_key("a") && project.volumes.contains_key("inner"));
}

#[test]
fn a_service_gets_what_it_extends() {
    let project = project(
        "services:\n  base: {image: a, environment: {A: 1, B: 1}, ports: [80:80]}\n  \
         middle: {extends: base, environment: {B: 2}}\n  top: {extends: {service: middle}, image: b, ports: !reset []}\n  \
         other: {extends: {file: sub/compose.yaml, service: inner}}",
    );
    let top = &project.services["top"];
    assert_eq!((top.image.value.as_str(), top.environment["B"].value.as_str(), top.ports.len()), ("b", "2", 0));
    assert_eq!(project.services["middle"].ports.len(), 1);
    assert_eq!(project.services["other"].image.value, "o-", "the file has the variables of the project");
}

#[test]
fn names_in_a_stack_are_those_of_swarm() {
    let text = "services:\n  web:\n    image: nginx\n    depends_on: [db]\n    secrets: [key]\n    \
                networks: {default: , edge: {aliases: [www]}, host: }\n    volumes: [data:/data, fixed:/fixed]\n  \
                db: {image: postgres, deploy: {mode: global}}\nnetworks: {edge: {external: true}, unused: , \
                host: {external: true, name: host}}\nvolumes: {data: , fixed: {name: here}}\nsecrets: {key: {file: key}}";
    let stack = project(text).in_stack("app").unwrap().project;
    let keys = |names: Vec<&String>| names.into_iter().map(String::as_str).collect::<Vec<_>>().join(" ");
    assert_eq!(keys(stack.services.keys().collect()), "app_db app_web");
    assert_eq!(keys(stack.networks.keys().collect()), "app_default edge host");
    assert_eq!(keys(stack.volumes.keys().collect()), "app_data here");
    let web = &stack.services["app_web"];
    assert_eq!(keys(web.depends_on.keys().collect()), "app_db");
    let aliases = |network: &str| web.networks[network].aliases.iter().map(|a| a.value.clone()).collect::<Vec<_>>();
    assert_eq!((aliases("app_default").join(" "), aliases("edge").join(" ")), ("web".to_owned(), "www web".to_owned()));
    assert!(aliases("host").is_empty());
    let grant = &web.secrets[0];
    assert_eq!((grant.source.value.as_str(), grant.target.as_ref().unwrap().value.as_str()), ("app_key", "key"));
    assert_eq!(web.labels["com.docker.stack.namespace"], "app");
    assert_eq!(web.deploy.labels["com.docker.stack.image"], "nginx");
    assert!(stack.networks["edge"].labels.is_empty() && !stack.networks["app_default"].labels.is_empty());
    assert_eq!(stack.services["app_db"].deploy.mode.value, Mode::Global);

    let dotted = "services:\n  my.web: {image: nginx, networks: [in.side]}\n  a: {image: nginx, depends_on: [my.web]}\nnetworks: {in.side: {}}";
    let dotted = project(dotted).in_stack("app").unwrap();
    let services = &dotted.project.services;
    assert_eq!(services["app_my-web"].networks["app_in-side"].aliases[0].value, "my.web");
    assert!(services["app_a"].depends_on.contains_key("app_my-web"));
    assert!(dotted.notes.iter().any(|note| note.problem == "app_my.web is named app_my-web"), "{:?}", dotted.notes);
    assert!(project("services:\n  a.b: {image: nginx}\n  a-b: {image: nginx}").in_stack("app").is_err());
    let wrong = project("services:\n  web_: {image: nginx}").in_stack("app").unwrap_err();
    assert!(wrong[0].to_string().starts_with("compose.yaml:2:3: name: \"app_web_\" is invalid"), "{}", wrong[0]);
}

#[test]
fn the_content_of_secrets_is_read_when_it_is_needed() {
    let text = "services: {web: {image: nginx}}\nsecrets: {file: {file: key}, variable: {environment: OUTER}, \
                none: {file: nowhere}}\nconfigs: {text: {content: '$OUTER!'}}";
    let project = project(text);
    let content = |payload: &shoal_compose::Spanned<shoal_compose::Payload>| {
        payload.read(&payload.at, &surroundings().environment, &files).map_err(|wrong| wrong.to_string())
    };
    assert_eq!(content(&project.secrets["file"]).unwrap(), b"content");
    assert_eq!(content(&project.secrets["variable"]).unwrap(), b"o");
    assert_eq!(content(&project.configs["text"]).unwrap(), b"o!");
    let wrong = content(&project.secrets["none"]).unwrap_err();
    assert!(wrong.starts_with("compose.yaml:2:69: cannot read /app/nowhere"), "{wrong}");
}

#[test]
fn variables_can_stay_as_they_are() {
    let text = "services: {web: {image: 'nginx:${TAG:?}', ports: ['${PORT}:80', 81:81], command: '$CMD'}}";
    let merged = merge(&[source("a", text), source("b", "services: {web: {init: true}}")], &surroundings(), &files);
    let want = "services:\n  web:\n    command: $CMD\n    image: \"nginx:${TAG:?}\"\n    init: true\n    ports:\n      \
                - \"${PORT}:80\"\n      - protocol: tcp\n        published: 81\n        target: 81\n";
    assert_eq!(merged.unwrap(), want);
}

proptest! {
    #[test]
    fn the_order_of_a_services_networks_is_the_files_whatever_the_stack_is_called(
        stack in "[a-z]{1,4}",
        networks in proptest::collection::btree_map("[a-z]{5}", (any::<bool>(), -1..2_i32, "[a-z]{6}"), 1..5),
    ) {
        let (mut attached, mut declared) = (String::new(), String::new());
        for (key, (is_external, priority, name)) in &networks {
            attached += &format!("{key}: {{gw_priority: {priority}, aliases: [of-{key}]}}, ");
            let named = if name.as_str() < "m" { format!(", name: {name}{key}") } else { String::new() };
            declared += &format!("{key}: {{external: {is_external}{named}}}, ");
        }
        let text = format!("services: {{app: {{image: i, networks: {{{attached}}}}}}}\nnetworks: {{{declared}}}");
        let (name, stack) = (format!("{stack}_app"), project(&text).in_stack(&stack).unwrap());
        let (spec, _) = stack.spec(&name, &stack.project.services[&name]).unwrap();
        let keys = Vec::from_iter(spec.networks.iter().map(|it| it.aliases[0].as_str().trim_start_matches("of-")));
        prop_assert_eq!(keys.len(), networks.len());
        prop_assert!(keys.is_sorted_by_key(|key| (-networks[*key].1, networks[*key].0, *key)), "{:?}", keys);
    }

    /// Cuts, doubles and mixes parts of a file that has every key.
    #[test]
    fn no_file_makes_the_loader_panic(cuts in proptest::collection::vec((0..9_000_usize, 0..60_usize), 1..5), junk in ".{0,9}") {
        let mut text = include_str!("../../testdata/keys.yaml").to_owned();
        for (start, length) in cuts {
            let start = start.min(text.len());
            let end = (start + length).min(text.len());
            if text.is_char_boundary(start) && text.is_char_boundary(end) {
                text.replace_range(start..end, &junk);
            }
        }
        let variables = BTreeMap::from([("junk".to_owned(), junk)]);
        let around = Surroundings { environment: variables, ..surroundings() };
        if let Ok(loaded) = load(&[source("f", &text)], &around, &files) {
            let _ = loaded.project.in_stack("app");
        }
    }
}
