//! Writes a project in the dialect of `shoal up` as one file, which is the same project if it lies in the project's directory.

use crate::{
    canonical::{Directory, HOME},
    emit::{self, Dollars},
    tree::{Node, Value},
    up::{BUILD, CHOICES, CREATED_TARGETS, HOME_TARGETS, LOCAL_TARGETS, PWD_TARGETS},
};

/// `pwd` is the value of the variable `PWD`.
pub(crate) fn yaml(mut tree: Node, directory: &Directory, pwd: &str) -> String {
    // `${PWD}` has to stay a variable, so all other dollars are doubled first.
    double_dollars(&mut tree);
    for service in tree.slot("services").keys().values_mut() {
        restore_mounts(service, directory, pwd);
        restore_choices(service);
        if let Some(mut build) = service.take(BUILD) {
            service.keys().extend(build.take("platform").map(|it| ("platform".to_owned(), it)));
            *service.slot("build") = build;
        }
    }
    emit::yaml(&tree, Dollars::AsTheyAre)
}

fn double_dollars(node: &mut Node) {
    match &mut node.value {
        Value::Null => {}
        Value::Text { text, .. } => *text = text.replace('$', "$$"),
        Value::List(items) => items.iter_mut().for_each(double_dollars),
        Value::Map(map) => map.values_mut().for_each(double_dollars),
    }
}

/// The spelling of a bind mount decides whose path it is, and whether it is created.
fn restore_mounts(service: &mut Node, directory: &Directory, pwd: &str) {
    let [of_home, of_pwd, local, created] = [HOME_TARGETS, PWD_TARGETS, LOCAL_TARGETS, CREATED_TARGETS]
        .map(|key| service.take(key).map(|mut list| std::mem::take(list.items())).unwrap_or_default());
    let starts = [(of_home, HOME, HOME), (of_pwd, "${PWD}", pwd), (local, ".", ".")];
    for mount in service.keys().get_mut("volumes").into_iter().flat_map(Node::items) {
        let is_in = |targets: &[Node]| targets.iter().any(|it| it.as_text() == text(mount, "target"));
        if let Some((_, start, base)) = starts.iter().find(|(targets, ..)| is_in(targets)) {
            let base = directory.resolve(base).replace('$', "$$");
            let source = relative(start, &base, text(mount, "source").unwrap_or_default());
            *mount.slot("source") = Node::text(source, &mount.at);
        } else if is_in(&created) {
            *mount = Node::text(short_form(mount), &mount.at);
        }
    }
}

/// Spells `path` from the directory `base`, which is written as `start`.
fn relative(start: &str, base: &str, path: &str) -> String {
    let [base, path] = [base, path].map(|it| Vec::from_iter(it.split('/').filter(|part| !part.is_empty())));
    let shared = base.iter().zip(&path).take_while(|(a, b)| a == b).count();
    [vec![start], vec![".."; base.len() - shared], path[shared..].to_vec()].concat().join("/")
}

fn short_form(mount: &Node) -> String {
    let access = if text(mount, "read_only") == Some("true") { "ro" } else { "rw" };
    let more = ["bind.propagation", "bind.selinux", "consistency"].into_iter().filter_map(|key| text(mount, key));
    let [source, target] = ["source", "target"].map(|key| text(mount, key).unwrap_or_default());
    format!("{source}:{target}:{}", Vec::from_iter([access].into_iter().chain(more)).join(","))
}

fn restore_choices(service: &mut Node) {
    let Some(choices) = service.take(CHOICES) else { return };
    let is_chosen = |key: &str| text(&choices, key) == Some("true");
    for (choice, policy) in [("never_pulls", "never"), ("always_pulls", "always")] {
        if is_chosen(choice) {
            *service.slot("pull_policy") = Node::text(policy, &choices.at);
        }
    }
    // Batches double only if the file names no order.
    if is_chosen("doubles") {
        service.slot("deploy.update_config").take("order");
    }
}

fn text<'n>(node: &'n Node, path: &str) -> Option<&'n str> {
    node.get(path)?.as_text()
}

#[cfg(test)]
mod tests {
    use crate::{Dialect, Source, Surroundings, load};

    #[test]
    fn the_output_is_the_same_project() {
        let environment = [("HOME", "/home/ana"), ("PWD", "/srv")].map(|(k, v)| (k.to_owned(), v.to_owned())).into();
        let (directory, dialect) = ("/srv/$hop".to_owned(), Dialect::Up { name: None });
        let around = Surroundings { directory, environment, dialect, ..Default::default() };
        let up = |text: String| {
            load(&[Source { name: "f".to_owned(), text }], &around, &|_| Err(std::io::ErrorKind::NotFound.into()))
                .unwrap()
        };
        for keys in [
            "volumes: ['./data:/a', '.:/b', '../c$$:/c:ro', '~/pg:/d', '~:/e', '$PWD/f:/f', /unnamed]",
            "volumes: ['/srv/$$hop/a:/a', '/b:/b:ro,rslave', {type: bind, source: /c, target: /c}]",
            "pull_policy: never, command: 'echo $$PWD'",
            "pull_policy: daily",
            "deploy: {replicas: 2}",
            "deploy: {}",
            "build: ./app, platform: linux/arm64",
            "x-shoal-routes: ['a.test:80']",
            "depends_on: {db: {condition: service_completed_successfully}}",
        ] {
            let first = up(format!("services: {{db: {{image: i}}, web: {{image: i, {keys}}}}}"));
            assert_eq!(up(first.to_compose_yaml()).project, first.project, "{}", first.to_compose_yaml());
        }
    }
}
