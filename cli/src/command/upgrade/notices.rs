//! What a cluster will notice of this release, and how to prepare for it. It is decided from what the managers of the last
//! release answer, so it can be shown before any host changes.
//!
//! Each rule of this release that changes something that runs adds its notices to [`of_cluster`]. The next release removes them.

mod databases;
mod exposure;
mod files;
mod jobs;
mod networks;
pub(super) mod unnamed;

use serde::Serialize;
use shoal_common::{
    Level,
    health::HealthTest,
    label,
    service::{Mode, RestartCondition, RestartPolicy, UpdatePolicy},
    setting::{DEFAULTS, REPLACE_UNHEALTHY, RESOLVE_SELF},
    tunnel::ENCRYPTED_LABEL,
};
use shoal_flags::service::Spec;
use shoal_proto::pb;
use std::{borrow::Borrow, fmt};

/// How many subjects the text of a notice names. Its JSON has all.
const SHOWN_SUBJECTS: usize = 20;

/// What the managers answer. Each field takes one call, however large the cluster is.
#[derive(Debug, Default)]
pub(super) struct Answers {
    /// Those that the user may see.
    pub(super) services: Vec<pb::Service>,
    /// The writable mounts of the services that [`unnamed::concerned`] names.
    pub(super) mounts: Vec<pb::TaskMount>,
    /// Empty from level 9 on.
    pub(super) nodes: Vec<pb::Node>,
    /// Empty from level 9 on.
    pub(super) networks: Vec<pb::Network>,
}

/// One change, with all that it concerns.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::command) struct Notice {
    /// The names of services, routes or hosts, sorted.
    subjects: Vec<String>,
    change: String,
    /// It has the command or the line of a Compose file.
    preparation: String,
}

impl Notice {
    /// `None` if the change concerns nothing.
    fn new(mut subjects: Vec<String>, change: &str, preparation: &str) -> Option<Self> {
        subjects.sort();
        (!subjects.is_empty()).then(|| Self {
            subjects,
            change: change.to_owned(),
            preparation: preparation.to_owned(),
        })
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { subjects, change, preparation } = self;
        write!(f, "{}: {change}; {preparation}", abridged(subjects))
    }
}

fn abridged(names: &[impl Borrow<str>]) -> String {
    let (shown, others) = names.split_at(names.len().min(SHOWN_SUBJECTS));
    let shown = shown.join(", ");
    if others.is_empty() { shown } else { format!("{shown} and {} more", others.len()) }
}

pub(super) fn of_cluster(Answers { services, mounts, nodes, networks }: &Answers) -> Vec<Notice> {
    let later = |it: Notice| Notice { change: format!("from the next 'up' on, {}", it.change), ..it };
    let defaults = changed_defaults(services, &|_, _| true).into_iter().map(later);
    // As in the changelog, what can cause an outage comes first.
    exposure::of_firewalls(services)
        .filter(|_| !nodes.is_empty())
        .into_iter()
        .chain(of_transport(nodes, networks))
        .chain(exposure::notices(services))
        .chain(networks::notices(services, networks))
        .chain(unnamed::notices(services, mounts))
        .chain(databases::notice(services))
        .chain(jobs::of_single_tasks(services))
        .chain(files::notices(services))
        .chain(defaults)
        .chain(jobs::notice(services))
        .collect()
}

/// What is left to do once an upgrade has raised the level.
pub(super) fn afterwards(before: Level, now: Level) -> Option<&'static str> {
    (before < Level::V0_5 && now >= Level::V0_5).then_some(
        "Your join tokens never expire, so run 'shoal join-token --rotate worker' and 'shoal join-token --rotate manager'.",
    )
}

fn of_transport(nodes: &[pb::Node], networks: &[pb::Network]) -> Option<Notice> {
    let asking = networks.iter().filter_map(|it| it.spec.as_ref()).filter(|it| it.encrypted == Some(true));
    let asking = Vec::from_iter(asking.map(|it| it.name.as_str()));
    let mut preparation = "to stay plain, run 'shoal cluster upgrade --encrypted=false' first".to_owned();
    if !asking.is_empty() {
        let names = abridged(&asking);
        preparation += &format!(", and afterwards 'shoal network update --encrypted=false NAME' for {names}");
    }
    let is_plain = nodes.iter().any(|node| node.labels.get(ENCRYPTED_LABEL).is_some_and(|value| value == "false"));
    let hosts = nodes.iter().filter(|_| !is_plain).filter_map(|node| Some(node.description.as_ref()?.hostname.clone()));
    Notice::new(
        hosts.collect(),
        "after the last host, all overlays and published ports between them take WireGuard at the data path port, which \
         pauses that traffic for up to 6 s, lowers the MTU by 60 (80 over IPv6) and costs CPU in bulk transfers",
        &preparation,
    )
}

/// The changed defaults that take effect if `up` deploys these specs. `present` are the cluster's services.
pub(in crate::command) fn of_deploy(present: &[pb::Service], specs: &[Spec]) -> Vec<Notice> {
    changed_defaults(present, &|rule, old| specs.iter().any(|new| new.name == old.name && (rule.applies)(old, new)))
}

fn changed_defaults(services: &[pb::Service], counts: &dyn Fn(&ChangedDefault, &Spec) -> bool) -> Vec<Notice> {
    let earlier = Vec::from_iter(services.iter().filter_map(with_origin));
    let notice = |rule: &ChangedDefault| {
        let concerned = earlier
            .iter()
            .filter(|(origin, spec)| rule.origins.contains(origin) && (rule.may_apply)(spec) && counts(rule, spec));
        Notice::new(concerned.map(|(_, spec)| spec.name.to_string()).collect(), rule.change, rule.preparation)
    };
    CHANGED_DEFAULTS.iter().filter_map(notice).collect()
}

/// The release whose defaults a deployed service has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    V0_2,
    V0_3,
}

/// `None` for a service with today's defaults, and for one that is not of `up`. Release 0.2 did not record whether `up` or
/// `stack deploy` has deployed a stack, so all of its stacks count.
fn with_origin(service: &pb::Service) -> Option<(Origin, Spec)> {
    // Since 0.3, `stack deploy` sets this.
    let spec = service.spec.as_ref().filter(|it| !service.discards_unnamed && it.labels.contains_key(label::STACK))?;
    let spec = Spec::try_from(spec.clone()).ok().filter(|it| it.one_off_of().is_none())?;
    match DEFAULTS.get(&spec.labels).map(String::as_str) {
        None if RESOLVE_SELF.is_on(&spec.labels) => Some((Origin::V0_3, spec)),
        None | Some("0.2") => Some((Origin::V0_2, spec)),
        Some(_) => None,
    }
}

struct ChangedDefault {
    origins: &'static [Origin],
    /// Whether the deployed spec may rely on the earlier default. The managers do not have the file.
    may_apply: fn(&Spec) -> bool,
    /// Whether the change from the deployed spec to the next one confirms that.
    applies: fn(&Spec, &Spec) -> bool,
    change: &'static str,
    preparation: &'static str,
}

const CHANGED_DEFAULTS: [ChangedDefault; 7] = [
    ChangedDefault {
        origins: &[Origin::V0_2],
        may_apply: |old| old.job.is_none() && has_only_condition(old, RestartCondition::Any),
        applies: |_, new| new.restart.condition == RestartCondition::OnFailure,
        change: "a task that exits with 0 stays down, unless the file has `restart`",
        preparation: "to restart it, add `restart: always`",
    },
    ChangedDefault {
        origins: &[Origin::V0_2],
        may_apply: |old| old.job.is_some() && has_only_condition(old, RestartCondition::OnFailure),
        applies: |_, new| new.restart.condition == RestartCondition::None,
        change: "a failed job is not repeated, unless the file has `restart`",
        preparation: "to repeat it, add `restart: on-failure`",
    },
    ChangedDefault {
        origins: &[Origin::V0_2],
        // The `up` that wrote `DEFAULTS` turned the switch on by default. Without that label, the switch is the file's.
        may_apply: |old| {
            may_be_checked(old)
                && old.routes.is_empty()
                && REPLACE_UNHEALTHY.is_on(&old.labels) == DEFAULTS.is_set(&old.labels)
        },
        applies: |_, new| !REPLACE_UNHEALTHY.is_on(&new.labels),
        change: "a task that fails its own or its image's health check runs on",
        preparation: "to replace it, add `shoal.replace-unhealthy: \"true\"` under `deploy.labels`",
    },
    ChangedDefault {
        origins: &[Origin::V0_2],
        may_apply: |old| may_be_checked(old) && !old.update.waits_for_health && has_usual_timeout(old),
        applies: |_, new| has_usual_timeout(new),
        change: "a new task with a health check has 10 minutes to pass it, whatever `retries` says",
        preparation: "to fail a release sooner, add `x-shoal-timeout: 1m` under `deploy.update_config`",
    },
    ChangedDefault {
        origins: &[Origin::V0_2],
        may_apply: |old| {
            let has_peers = !matches!(old.mode, Mode::Replicated { replicas: 0 | 1 }) && !old.networks.is_empty();
            old.job.is_none() && has_peers && !RESOLVE_SELF.is_on(&old.labels)
        },
        applies: |_, _| true,
        change: "the service's own name leads each of its tasks to itself",
        preparation: "to reach the other replicas, let them look up `tasks.NAME`",
    },
    ChangedDefault {
        origins: &[Origin::V0_3],
        may_apply: |old| {
            let mut labels = old.labels.clone();
            REPLACE_UNHEALTHY.turn_on_by_default(&mut labels);
            let may_restart = old.restart.condition != RestartCondition::None;
            may_be_checked(old) && may_restart && !old.routes.is_empty() && labels != old.labels
        },
        applies: |_, new| REPLACE_UNHEALTHY.is_on(&new.labels),
        change: "a task with a route is replaced if it fails its own or its image's health check",
        preparation: "to keep it, add `shoal.replace-unhealthy: \"false\"` under `deploy.labels`",
    },
    ChangedDefault {
        origins: &[Origin::V0_2, Origin::V0_3],
        // The stored words no longer show the file's comments and backslashes.
        may_apply: |old| words(old).next().is_some(),
        applies: |old, new| !words(old).eq(words(new)),
        change: "a `command` or `entrypoint` in one text is split as Compose does, so its words may change if it has an \
                 unquoted ; & | < > # or a backslash, which replaces its tasks or runs its job again",
        preparation: "to keep its words, write it as a list, such as `command: [echo, 'a;b']`",
    },
];

/// A delay or a limit comes from `restart_policy` or `restart`, and then no default counts.
fn has_only_condition(spec: &Spec, condition: RestartCondition) -> bool {
    spec.restart == RestartPolicy { condition, ..RestartPolicy::default() }
}

/// Only the hosts know whether the image has a health check.
fn may_be_checked(spec: &Spec) -> bool {
    spec.job.is_none() && spec.container.health.test != Some(HealthTest::Off)
}

fn has_usual_timeout(spec: &Spec) -> bool {
    spec.update.timeout == UpdatePolicy::default().timeout
}

fn words(spec: &Spec) -> impl Iterator<Item = &String> {
    spec.container.entrypoint.iter().flatten().chain(&spec.container.args)
}

#[cfg(test)]
mod tests {
    use shoal_compose::{Dialect, Source, Surroundings};

    use super::*;

    const OF_0_2: &[(&str, &str)] = &[];
    /// A service of 0.2 that the `up` of 0.4 has changed.
    const OF_0_2_CHANGED: &[(&str, &str)] = &[("shoal.defaults", "0.2"), ("shoal.replace-unhealthy", "true")];
    const OF_0_3: &[(&str, &str)] = &[("shoal.resolve-self", "true")];
    const OF_0_4: &[(&str, &str)] = &[("shoal.defaults", "0.4"), ("shoal.resolve-self", "true")];
    const UNCHECKED: &str = "healthcheck: {disable: true}";

    fn spec(keys: &str, dialect: Dialect) -> Spec {
        let around = Surroundings { directory: "/shop".to_owned(), dialect, ..Default::default() };
        let file = Source { name: "f".to_owned(), text: format!("services: {{app: {{image: i, {keys}}}}}") };
        let loaded = shoal_compose::load(&[file], &around, &|_| Err(std::io::ErrorKind::NotFound.into())).unwrap();
        let stack = loaded.project.in_stack("shop").unwrap();
        stack.spec("shop_app", &stack.project.services["shop_app"]).unwrap().0
    }

    /// Swarm's restarts, health checks and words are those of 0.2.
    fn deployed(keys: &str, labels: &[(&str, &str)]) -> pb::Service {
        let mut spec = spec(keys, Dialect::Swarm);
        spec.allow_restarts();
        spec.labels.extend(labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        pb::Service { spec: Some(spec.into()), ..Default::default() }
    }

    #[test]
    fn the_switch_to_the_tunnel_is_announced_unless_the_cluster_is_to_stay_plain() {
        let description = Some(pb::NodeDescription { hostname: "m1".to_owned(), ..Default::default() });
        let mut node = pb::Node { description, ..Default::default() };
        let of = |node: &pb::Node| of_cluster(&Answers { nodes: vec![node.clone()], ..Answers::default() });
        assert_advises(&of(&node), &["'shoal cluster upgrade --encrypted=false'"], "without the label");
        let spec = pb::NetworkSpec { name: "shop_default".to_owned(), encrypted: Some(true), ..Default::default() };
        let networks = vec![pb::Network { spec: Some(spec), ..Default::default() }];
        let answers = Answers { nodes: vec![node.clone()], networks, ..Answers::default() };
        assert_advises(&of_cluster(&answers), &["--encrypted=false NAME' for shop_default"], "with such a network");
        node.labels.insert(ENCRYPTED_LABEL.to_owned(), "false".to_owned());
        assert_advises(&of(&node), &[], "with the label");
    }

    fn assert_advises(notices: &[Notice], lines: &[&str], case: &str) {
        let fit = notices.iter().zip(lines).all(|(notice, line)| notice.preparation.contains(line));
        assert!(fit && notices.len() == lines.len(), "{case}: {notices:#?}");
    }

    #[test]
    fn a_service_is_listed_only_with_what_can_change_for_it() {
        let (quiet, routed) = (format!("{UNCHECKED}, restart: on-failure"), "x-shoal-routes: ['a.test:80']");
        let label = |value| format!("deploy: {{labels: {{shoal.replace-unhealthy: '{value}'}}}}");
        for (labels, keys, lines) in [
            (OF_0_2, quiet.clone(), &[][..]),
            (OF_0_2, UNCHECKED.to_owned(), &["restart: always"]),
            (OF_0_2, format!("{UNCHECKED}, deploy: {{restart_policy: {{delay: 1s}}}}"), &[]),
            (OF_0_2, "deploy: {mode: replicated-job}".to_owned(), &["restart: on-failure"]),
            (OF_0_2, "restart: on-failure".to_owned(), &["unhealthy: \"true\"", "x-shoal-timeout"]),
            (OF_0_2_CHANGED, "restart: on-failure".to_owned(), &["unhealthy: \"true\"", "x-shoal-timeout"]),
            (OF_0_2, format!("restart: on-failure, {}", label("true")), &["x-shoal-timeout"]),
            (OF_0_2, format!("restart: on-failure, {routed}"), &["x-shoal-timeout"]),
            (OF_0_2, format!("{quiet}, deploy: {{replicas: 2}}"), &["tasks.NAME"]),
            (OF_0_2, format!("{quiet}, entrypoint: a; b"), &["as a list"]),
            (OF_0_3, "deploy: {replicas: 2}".to_owned(), &[]),
            (OF_0_3, routed.to_owned(), &["unhealthy: \"false\""]),
            (OF_0_3, format!("{routed}, {UNCHECKED}"), &[]),
            (OF_0_3, format!("{routed}, {}", label("false")), &[]),
            (OF_0_3, "command: a && b".to_owned(), &["as a list"]),
            (OF_0_3, "command: 'a # b'".to_owned(), &["as a list"]),
            (OF_0_4, format!("{routed}, command: a && b, deploy: {{replicas: 2}}"), &[]),
        ] {
            assert_advises(
                &of_cluster(&Answers { services: vec![deployed(&keys, labels)], ..Answers::default() }),
                lines,
                &keys,
            );
        }
    }

    #[test]
    fn a_service_of_stack_deploy_or_without_a_stack_is_not_listed() {
        let of_stack = pb::Service { discards_unnamed: true, ..deployed("init: true", OF_0_2) };
        let mut alone = deployed("init: true", OF_0_2);
        alone.spec.as_mut().unwrap().labels.clear();
        assert_eq!(of_cluster(&Answers { services: vec![of_stack, alone], ..Answers::default() }), []);
    }

    #[test]
    fn a_job_of_stack_deploy_is_listed_unless_its_file_limits_the_restarts() {
        for (policy, lines) in [("", &["{condition: on-failure}"][..]), (", restart_policy: {max_attempts: 2}", &[])] {
            let keys = format!("deploy: {{mode: replicated-job{policy}}}");
            let services = vec![pb::Service { discards_unnamed: true, ..deployed(&keys, OF_0_2) }];
            assert_advises(&of_cluster(&Answers { services, ..Answers::default() }), lines, &keys);
        }
    }

    #[test]
    fn a_single_task_without_restarts_is_listed_unless_it_serves() {
        for (more, lines) in [("", &["restart: on-failure"][..]), (", ports: ['80:80']", &[])] {
            let keys = format!("deploy: {{restart_policy: {{condition: none}}}}{more}");
            let services = vec![deployed(&keys, OF_0_4)];
            assert_advises(&of_cluster(&Answers { services, ..Answers::default() }), lines, &keys);
        }
    }

    #[test]
    fn a_service_that_starts_first_is_listed_if_it_writes_to_a_directory() {
        for (mount, lines) in [("/srv/pg:/d", &["`:ro`"][..]), ("/srv/pg:/d:ro", &[])] {
            let keys = format!("volumes: ['{mount}'], deploy: {{update_config: {{order: start-first}}}}");
            let services = vec![deployed(&keys, OF_0_4)];
            assert_advises(&of_cluster(&Answers { services, ..Answers::default() }), lines, &keys);
        }
    }

    #[test]
    fn a_deploy_names_only_the_changes_that_its_file_does_not_prevent() {
        for (keys, lines) in [
            ("deploy: {replicas: 1}", &["restart: always"][..]),
            ("deploy: {replicas: 1}, restart: always", &[]),
            ("deploy: {mode: replicated-job}", &["restart: on-failure"]),
            ("restart: always, command: a && b", &["as a list"]),
            ("restart: always, command: 'a # b'", &["as a list"]),
            ("restart: always, command: [a, '&&', b]", &[]),
        ] {
            let keys = format!("{UNCHECKED}, {keys}");
            let present = [deployed(&keys, OF_0_2)];
            assert_advises(&of_deploy(&present, &[spec(&keys, Dialect::Up { name: None })]), lines, &keys);
            assert_eq!(of_deploy(&present, &[]), []);
        }
    }

    #[test]
    fn thousands_of_services_share_one_short_line() {
        let mut services = vec![deployed(UNCHECKED, OF_0_2); 5_000];
        for (index, spec) in services.iter_mut().flat_map(|it| &mut it.spec).enumerate() {
            spec.name = format!("shop_{index}");
        }
        let [notice] = &of_cluster(&Answers { services, ..Answers::default() })[..] else {
            panic!("expected one notice")
        };
        let line = notice.to_string();
        assert!(notice.subjects.len() == 5_000 && line.contains(" and 4980 more: ") && line.len() < 500, "{line}");
    }
}
