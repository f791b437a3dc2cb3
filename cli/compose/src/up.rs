//! The dialect of `shoal up`: what a file means to `docker compose up`, said with the keys of a stack file.

use shoal_common::Invalid;
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Source, Surroundings,
    canonical::{CREATED, HOME, LOCAL, PWD},
    command, group, normal,
    sources::Loader,
    tree::{Map, Node, Value},
};

/// The keys under which the model finds what the table of keys does not have.
pub(crate) const BUILD: &str = "x-shoal build";
pub(crate) const LOCAL_TARGETS: &str = "x-shoal local targets";
pub(crate) const CHOICES: &str = "x-shoal up";
pub(crate) const HOME_TARGETS: &str = "x-shoal home targets";
pub(crate) const PWD_TARGETS: &str = "x-shoal pwd targets";
pub(crate) const CREATED_TARGETS: &str = "x-shoal created targets";

const ENABLE_IPV6: &str = "com.docker.network.enable_ipv6";

const BUILD_KEYS: [&str; 6] = ["context", "dockerfile", "args", "target", "secrets", "ssh"];
/// These make a build faster, and do not change its result.
const CACHE_KEYS: [&str; 2] = ["cache_from", "cache_to"];

pub(crate) const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";

/// The files may use the name as a variable, so `loader` reads them once before, and its diagnostics are dropped.
pub(crate) fn project_name(
    given: Option<&str>,
    files: &[Source],
    around: &Surroundings,
    mut loader: Loader<'_>,
) -> String {
    let of_variable = loader.variables.get(PROJECT_NAME).filter(|name| !name.is_empty()).cloned();
    let named = given.map(str::to_owned).or(of_variable);
    let named = named.or_else(|| Some(loader.merged(files).get("name")?.as_text()?.to_owned()));
    named.unwrap_or_else(|| of_directory(&around.directory))
}

pub(crate) fn translate(tree: &mut Node, around: &Surroundings, loader: &mut Loader<'_>) {
    let name = loader.variables.get(PROJECT_NAME).cloned().unwrap_or_default();
    *tree.slot("name") = Node::text(&name, &tree.at.clone());
    depend_on_links(tree.slot("services").keys());
    let awaited = normal::awaited_jobs(tree.slot("services").keys());
    for (key, service) in tree.slot("services").keys() {
        build(service, &format!("{name}_{key}").to_lowercase(), &around.directory, loader);
        list_targets(service);
        command::split_texts(service, &mut loader.report);
        // Compose restarts nothing unless the file says so. A cluster has to replace what fails, but a failed migration
        // may have done half of its work.
        let mode = service.get("deploy.mode").and_then(Node::as_text);
        let is_job = mode.map_or(awaited.contains(key), |mode| mode.ends_with("-job"));
        if service.get("restart").is_none() {
            *service.slot("restart") = Node::text(if is_job { "no" } else { "on-failure" }, &service.at.clone());
        }
        choose(service, "waits_for_health", !is_job);
        choose(service, "stays_on_data", !is_job);
        choose(service, "keeps_braces", true);
        choose(service, "shortens_name", true);
        choose(service, "has_failure_action", service.get("deploy.update_config.failure_action").is_some());
        pull_policy(service, loader);
        // These keys mean here what they mean to Compose, so they need no note.
        normal::restart(service, loader);
        service.take("expose");
        start_first(service);
        // Swarm refuses these. In a project they come from an override, or from the settings that all services share.
        if service.get("healthcheck.disable").and_then(Node::as_text) == Some("true") {
            service.slot("healthcheck").take("test");
        }
        if let Some(deploy) = service.keys().get_mut("deploy").filter(|_| is_job) {
            deploy.take("update_config");
            deploy.take("rollback_config");
        }
    }
    for network in tree.keys().get_mut("networks").into_iter().flat_map(|networks| networks.keys().values_mut()) {
        let has_ipv6_option =
            network.get("driver_opts").and_then(Node::as_map).is_some_and(|it| it.contains_key(ENABLE_IPV6));
        if let Some(option) = has_ipv6_option.then(|| network.slot("driver_opts").keys().remove(ENABLE_IPV6)).flatten()
        {
            loader.report.note(
                &option.at,
                format!("`{ENABLE_IPV6}` has no effect"),
                "the network's key `enable_ipv6` decides",
            );
        }
        let has_options = network.get("driver_opts").and_then(Node::as_map).is_some_and(|options| !options.is_empty());
        if network.get("driver").and_then(Node::as_text) == Some("bridge") && !has_options {
            network.take("driver");
        }
    }
}

/// See [`Surroundings::checked`]. The mounts of the other services still decide which volume a path of the project becomes.
pub(crate) fn outline_unchecked(services: &mut Map, checked: &[String]) {
    if checked.is_empty() {
        return;
    }
    depend_on_links(services);
    let (mut needed, mut open) = (BTreeSet::new(), checked.to_vec());
    while let Some(key) = open.pop() {
        let Some(service) = services.get(&key).filter(|_| needed.insert(key.clone())) else { continue };
        open.extend(service.get("depends_on").and_then(Node::as_map).into_iter().flat_map(Map::keys).cloned());
        open.extend(group::shared_by(service).map(str::to_owned));
        open.extend(services.iter().filter(|(_, it)| group::shared_by(it) == Some(&key)).map(|(key, _)| key.clone()));
    }
    for (_, service) in services.iter_mut().filter(|(key, _)| !needed.contains(*key)) {
        service.keys().retain(|key, _| matches!(key.as_str(), "volumes" | "networks" | "profiles"));
        if let Some(mounts) = service.keys().get_mut("volumes") {
            mounts.items().retain(|it| matches!(it.get("type").and_then(Node::as_text), Some("bind" | "volume")));
        }
        *service.slot("image") = Node::text("unchecked", &service.at.clone());
    }
}

/// A link is a dependency too. One that would close a circle stays only a name, because earlier releases deployed such files.
fn depend_on_links(services: &mut Map) {
    let links = Vec::from_iter(services.iter().filter_map(|(key, it)| Some((key.clone(), it.get("links")?.clone()))));
    for (key, mut list) in links {
        let dependents = with_dependents(services, &key);
        for link in list.items() {
            let other = link.as_text().and_then(|text| text.split(':').next()).unwrap_or_default();
            if !dependents.contains(other)
                && let Some(service) = services.get_mut(&key)
            {
                let started = Node::map([("condition", "service_started".to_owned())], &link.at);
                service.slot("depends_on").keys().entry(other.to_owned()).or_insert(started);
            }
        }
    }
}

/// The service, and all that wait for it, directly or through others.
fn with_dependents(services: &Map, key: &str) -> BTreeSet<String> {
    let mut waiting: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (key, service) in services {
        for on in service.get("depends_on").and_then(Node::as_map).into_iter().flat_map(Map::keys) {
            waiting.entry(on).or_default().push(key);
        }
    }
    let (mut found, mut open) = (BTreeSet::new(), vec![key]);
    while let Some(key) = open.pop() {
        open.extend(waiting.remove(key).unwrap_or_default());
        found.insert(key.to_owned());
    }
    found
}

fn choose(service: &mut Node, key: &str, is: bool) {
    *service.slot(CHOICES).slot(key) = Node::text(is.to_string(), &service.at.clone());
}

/// Shoal does not remember when a tag was looked up, so a policy with a period looks it up each time.
fn pull_policy(service: &mut Node, loader: &mut Loader<'_>) {
    let Some(node) = service.take("pull_policy") else { return };
    match node.as_text().unwrap_or_default() {
        "missing" | "if_not_present" | "build" => {}
        "never" => choose(service, "never_pulls", true),
        text if ["always", "refresh", "daily", "weekly"].contains(&text) || text.starts_with("every_") => {
            choose(service, "always_pulls", true);
        }
        text => {
            let expected = "always, never, missing, build, daily, weekly or every_DURATION";
            loader.report.invalid(&node.at, Invalid::new("pull_policy", text, expected));
        }
    }
}

/// A routed service is updated without a pause, unless two of its tasks would get in each other's way.
fn start_first(service: &mut Node) {
    let mut any =
        |key: &str, is: &dyn Fn(&Node) -> bool| service.keys().get_mut(key).is_some_and(|it| it.items().iter().any(is));
    let has = |node: &Node, key: &str, value: &str| node.get(key).and_then(Node::as_text) == Some(value);
    let writes = |mount: &Node| !has(mount, "type", "tmpfs") && !has(mount, "read_only", "true");
    if !any("x-shoal-routes", &|_| true) || any("volumes", &writes) || any("ports", &|port| has(port, "mode", "host")) {
        return;
    }
    let mut attachments = service.get("networks").and_then(Node::as_map).into_iter().flat_map(Map::values);
    if service.get("mac_address").is_some() || attachments.any(|it| it.get("mac_address").is_some()) {
        return;
    }
    let is_open = |key: &str| service.get(&format!("deploy.update_config.{key}")).is_none();
    let (at, doubles) = (service.at.clone(), is_open("order") && is_open("parallelism"));
    choose(service, "doubles", doubles);
    for config in ["update_config", "rollback_config"] {
        let order = service.slot("deploy").slot(config).slot("order");
        if order.is_nothing() {
            *order = Node::text("start-first", &at);
        }
    }
}

fn of_directory(directory: &str) -> String {
    let name = directory.trim_end_matches('/').rsplit('/').next().unwrap_or_default().to_lowercase();
    let name: String = name.chars().filter(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-')).collect();
    name.trim_matches(['_', '-']).to_owned()
}

fn build(service: &mut Node, image: &str, directory: &str, loader: &mut Loader<'_>) {
    let Some(mut build) = service.take("build").filter(|build| build.as_map().is_some()) else { return };
    let at = build.at.clone();
    build.keys().retain(|key, node| {
        if CACHE_KEYS.contains(&key.as_str()) {
            loader.report.note(&node.at, format!("`{key}` has no effect"), "the builder uses its own cache");
        } else if !BUILD_KEYS.contains(&key.as_str()) && !key.starts_with("x-") {
            let advice = "build the image yourself and send it with 'shoal image upload', or remove the key";
            loader.report.error(&node.at, format!("`{key}` of a build is not supported"), advice);
        }
        BUILD_KEYS.contains(&key.as_str())
    });
    if build.get("context").is_none_or(Node::is_nothing) {
        *build.slot("context") = Node::text(directory, &at);
    }
    // An argument without a value gets that of the variable. Without one, the Dockerfile's default counts.
    let args: &mut Map = build.slot("args").keys();
    args.retain(|name, node| {
        if let (Value::Null, Some(value)) = (&node.value, loader.variables.get(name)) {
            node.value = Value::Text { text: value.clone(), plain: false };
        }
        node.value != Value::Null
    });
    if let Some(platform) = service.take("platform") {
        *build.slot("platform") = platform;
    }
    service.take("pull_policy");
    if service.get("image").is_none_or(Node::is_nothing) {
        *service.slot("image") = Node::text(image, &at);
    }
    *service.slot(BUILD) = build;
}

/// Turns the marks of mounts into lists of their targets.
fn list_targets(service: &mut Node) {
    let mut listed = Vec::new();
    for mount in service.keys().get_mut("volumes").into_iter().flat_map(Node::items) {
        let lists: &[&str] = match (mount.take(LOCAL).as_ref().and_then(Node::as_text), mount.take(CREATED)) {
            (Some(HOME), _) => &[LOCAL_TARGETS, HOME_TARGETS],
            (Some(PWD), _) => &[LOCAL_TARGETS, PWD_TARGETS],
            (Some(_), _) => &[LOCAL_TARGETS],
            (None, Some(_)) => &[CREATED_TARGETS],
            (None, None) => &[],
        };
        listed.extend(lists.iter().filter_map(|list| Some((*list, mount.get("target")?.clone()))));
    }
    for (list, target) in listed {
        service.slot(list).items().push(target);
    }
}

#[cfg(test)]
mod tests {
    use crate::{Dialect, Loaded, Source, Surroundings, load};
    use shoal_common::service::RestartCondition;

    fn up(texts: &[&str], dialect: Dialect) -> Result<Loaded, String> {
        let environment = [("TOKEN".to_owned(), "t".to_owned())].into();
        let around = Surroundings { directory: "/srv/My Shop".to_owned(), environment, dialect, ..Default::default() };
        let files: Vec<Source> =
            texts.iter().map(|text| Source { name: "f".to_owned(), text: (*text).to_owned() }).collect();
        load(&files, &around, &|_| Err(std::io::ErrorKind::NotFound.into())).map_err(|errors| errors[0].to_string())
    }

    const UP: Dialect = Dialect::Up { name: None };

    #[test]
    fn a_build_is_merged_over_files_and_names_its_image() {
        let files =
            ["services: {web: {build: ./app}}", "services: {web: {build: {target: prod, args: [A=1, TOKEN, UNSET]}}}"];
        let loaded = up(&files, UP).unwrap();
        let web = &loaded.project.services["web"];
        let build = web.build.as_ref().unwrap();
        assert_eq!(
            (web.image.as_str(), build.context.as_str(), build.target.as_deref()),
            ("myshop_web", "/srv/My Shop/app", Some("prod"))
        );
        assert_eq!(
            Vec::from_iter(build.args.iter().map(|(name, value)| format!("{name}={value}"))),
            ["A=1", "TOKEN=t"]
        );
        assert_eq!(loaded.notes, []);
        assert!(up(&["services: {web: {build: {network: host}}}"], UP).unwrap_err().contains("`network` of a build"));
    }

    #[test]
    fn the_name_of_the_project_is_a_variable_wherever_it_comes_from() {
        let services = "services: {web: {image: '${COMPOSE_PROJECT_NAME}_web'}}";
        let given = Dialect::Up { name: Some("staging".to_owned()) };
        for (key, dialect, image) in
            [("", UP, "myshop_web"), ("name: blog", UP, "blog_web"), ("name: blog", given, "staging_web")]
        {
            let loaded = up(&[&format!("{key}\n{services}")], dialect).unwrap();
            assert_eq!(loaded.project.services["web"].image.as_str(), image);
        }
    }

    #[test]
    fn a_long_name_an_option_of_bridges_and_braces_refuse_only_a_stack() {
        let key = "a".repeat(60);
        let file = format!(
            "services:\n  {key}: {{image: i, environment: {{A: 'x{{{{ .Y', B: '{{{{.Task.Slot}}}}'}}}}\n  b: {{image: i, depends_on: [{key}]}}\n\
             networks: {{default: {{driver: bridge, driver_opts: {{com.docker.network.enable_ipv6: 'false'}}}}}}"
        );
        assert!(up(&[&file], Dialect::Swarm).unwrap().project.in_stack("shop").is_err());
        let stack = up(&[&file], UP).unwrap().project.in_stack("shop").unwrap();
        let name = stack.project.services["shop_b"].depends_on.keys().next().unwrap();
        let (spec, _) = stack.spec(name, &stack.project.services[name]).unwrap();
        assert_eq!(Vec::from_iter(spec.container.env.values()), [r#"x{{"{{"}} .Y"#, "{{.Task.Slot}}"]);
        assert_eq!(spec.networks[0].aliases[0].to_string(), key);
        assert!(stack.project.networks["shop_default"].driver_opts.is_empty());
    }

    #[test]
    fn a_routed_service_starts_first_unless_its_tasks_would_meet() {
        for (keys, order) in [
            ("volumes: ['./a:/a:ro'], ports: ['81:80']", Some("start-first")),
            ("deploy: {update_config: {order: stop-first}}", Some("stop-first")),
            ("volumes: ['/srv:/a']", None),
            ("ports: [{target: 80, published: 81, mode: host}]", None),
        ] {
            let file = format!("services: {{web: {{image: i, x-shoal-routes: ['a.test:80'], {keys}}}}}");
            let config = up(&[&file], UP).unwrap().project.services["web"].deploy.update_config.clone();
            assert_eq!(config.map(|it| it.order.to_string()).as_deref(), order, "{keys}");
        }
    }

    #[test]
    fn a_route_may_be_a_map_in_which_no_value_is_empty() {
        let routes = |allow: &str| {
            let file = format!(
                "services: {{web: {{image: i, x-shoal-routes: ['a:80', {{host: b, port: 80, allow: {allow}}}]}}}}"
            );
            up(&[&file], UP)
                .ok()
                .map(|it| Vec::from_iter(it.project.services["web"].routes.iter().map(|it| it.value.clone())))
        };
        assert_eq!(routes("[10.0.0.0/8, '::1']").unwrap(), ["a:80", "allow=10.0.0.0/8,allow=::1,host=b,port=80"]);
        assert_eq!(["[]", "'${UNSET:-}'", "null", "'::1,auth=x'", "{a: b}"].map(routes), [const { None }; 5]);
    }

    #[test]
    fn only_relative_sources_are_local_and_only_failures_restart() {
        let file = "services:\n  a: {image: i, volumes: ['./a:/a', '/srv/My Shop/b:/b', 'c:/c']}\n  b: {image: i, restart: always}\nvolumes: {c: }";
        for (dialect, local, restart) in
            [(UP, &["/a"][..], Some(RestartCondition::OnFailure)), (Dialect::Swarm, &[], None)]
        {
            let services = up(&[file], dialect).unwrap().project.services;
            assert_eq!(Vec::from_iter(services["a"].local_targets.iter().map(String::as_str)), local);
            let conditions =
                ["a", "b"].map(|key| services[key].deploy.restart_policy.as_ref().and_then(|it| it.condition));
            assert_eq!(conditions, [restart, Some(RestartCondition::Any)]);
        }
    }

    #[test]
    fn a_one_off_runs_once_unless_the_file_says_otherwise() {
        let limit = "deploy: {resources: {limits: {memory: 1g}}}";
        for (keys, is_awaited, expected) in [
            ("", true, RestartCondition::None),
            (limit, true, RestartCondition::None),
            (limit, false, RestartCondition::OnFailure),
            ("deploy: {mode: replicated-job, x-shoal-schedule: '@daily'}", false, RestartCondition::None),
            ("restart: on-failure", true, RestartCondition::OnFailure),
            ("deploy: {restart_policy: {condition: on-failure}}", true, RestartCondition::OnFailure),
        ] {
            let until = if is_awaited { "service_completed_successfully" } else { "service_started" };
            let file = format!(
                "services:\n  a: {{image: i, {keys}}}\n  b: {{image: i, depends_on: {{a: {{condition: {until}}}}}}}"
            );
            let policy = up(&[&file], UP).unwrap().project.services["a"].deploy.restart_policy.clone();
            assert_eq!(policy.and_then(|it| it.condition), Some(expected), "{file}");
        }
    }

    #[test]
    fn a_link_is_a_dependency_unless_that_closes_a_circle() {
        let file =
            "services: {a: {image: i, links: ['b:x']}, b: {image: i, depends_on: [c]}, c: {image: i, links: [a]}}";
        for (dialect, expected) in [(UP, [1, 1, 0]), (Dialect::Swarm, [0, 1, 0])] {
            let services = up(&[file], dialect).unwrap().project.services;
            assert_eq!(Vec::from_iter(services.values().map(|it| it.depends_on.len())), expected);
        }
    }

    #[test]
    fn a_disabled_check_and_a_one_off_may_inherit_keys_that_swarm_refuses() {
        for keys in
            ["healthcheck: {test: x, disable: true}", "deploy: {mode: replicated-job, update_config: {delay: 1s}}"]
        {
            let file = format!("services: {{a: {{image: i, {keys}}}}}");
            assert_eq!([UP, Dialect::Swarm].map(|dialect| up(&[&file], dialect).is_ok()), [true, false], "{keys}");
        }
    }

    #[test]
    fn a_pull_policy_counts_for_its_own_service() {
        let file = "services: {a: {image: i, pull_policy: always}, b: {image: i, pull_policy: never}, c: {image: i}}";
        let loaded = up(&[file], UP).unwrap();
        let pulls = loaded.project.services.values().map(|it| (it.up.always_pulls, it.up.never_pulls));
        assert_eq!(Vec::from_iter(pulls), [(true, false), (false, true), (false, false)]);
        assert_eq!(loaded.notes, []);
        assert!(up(&["services: {a: {image: i, pull_policy: often}}"], UP).unwrap_err().contains("often"));
    }

    #[test]
    fn a_key_of_shoal_that_is_unknown_or_misplaced_is_an_error_in_both_dialects() {
        for dialect in [UP, Dialect::Swarm] {
            let load = |keys: &str| up(&[&format!("services: {{a: {{image: i, {keys}}}}}")], dialect.clone());
            for (keys, advice) in [
                ("x-shoal-zzz: 2", "no such key"),
                ("x-shoal-disposible: [/a]", "did you mean `x-shoal-disposable`?"),
                ("deploy: {x-shoal-snapshots: {every: 1h}}", "directly under services.NAME"),
                ("x-shoal-schedule: '@daily'", "directly under services.NAME.deploy"),
            ] {
                let error = load(keys).unwrap_err();
                assert!(error.contains(advice), "{error}");
            }
            assert!(load("x-mine: 1, labels: {x-shoal-zzz: a}").unwrap().notes.is_empty());
        }
    }
}
