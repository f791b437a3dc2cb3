//! Large projects either load, or get an error that names the limit. No test measures time, but those with long lists
//! would run for minutes if a pass were quadratic.

use proptest::prelude::*;
use std::{cell::Cell, collections::BTreeSet, io};

use crate::{Dialect, Loaded, Severity, Source, Surroundings, load};

const ONE: &str = "services:\n  app:\n    image: a\n";

fn lines(count: usize, line: impl Fn(usize) -> String) -> String {
    (0..count).map(|index| line(index) + "\n").collect()
}

fn services(count: usize, body: impl Fn(usize) -> String) -> String {
    format!("services:\n{}", lines(count, |index| format!("  s{index}: {}", body(index))))
}

/// The project or its errors, and the number of files that were read.
fn outcome(text: &str, other: impl Fn(&str) -> io::Result<String>) -> (Result<Loaded, Vec<String>>, usize) {
    let reads = Cell::new(0);
    let read = |path: &str| {
        reads.set(reads.get() + 1);
        other(path).map(String::into_bytes)
    };
    let environment = [("LONG".to_owned(), "x".repeat(100_000))].into();
    let around = Surroundings { environment, ..Surroundings::default() };
    let loaded = load(&[Source { name: "f".to_owned(), text: text.to_owned() }], &around, &read);
    let loaded =
        loaded.map_err(|all| all.iter().filter(|d| d.severity == Severity::Error).map(|d| d.to_string()).collect());
    (loaded, reads.get())
}

/// Each file that the text names has the content `other`.
fn loaded(text: &str, other: &str) -> Loaded {
    outcome(text, |_| Ok(other.to_owned())).0.unwrap_or_else(|errors| panic!("{}", errors[0]))
}

#[track_caller]
fn assert_refused(text: &str, other: &str, why: &str) {
    let Err(errors) = outcome(text, |_| Ok(other.to_owned())).0 else { panic!("it loads") };
    assert!(errors.len() == 1 && errors[0].contains(why), "{} errors: {}", errors.len(), errors[0]);
}

#[test]
fn keys_count_as_text() {
    let text = format!("{ONE}x-a: &a\n  ? {}\n  : 1\nx-b: [{}]\n", "k".repeat(100_000), "*a,".repeat(200));
    assert_refused(&text, "", "more than 16 MiB of text");
}

#[test]
fn each_use_of_a_file_with_variables_counts() {
    let many = lines(1_000, |index| format!("V{index}="));
    let long = format!("V='{}'", "x".repeat(100_000));
    for key in ["env_file", "label_file"] {
        let text = services(300, |_| format!("{{image: a, {key}: other}}"));
        assert_refused(&text, &many, "more than 250000 values");
        assert_refused(&text, &long, "more than 16 MiB of text");
    }
}

#[test]
fn a_file_with_variables_is_read_once() {
    let text = services(300, |_| "{image: a, env_file: other}".to_owned());
    let (loaded, reads) = outcome(&text, |_| Ok(format!("# {}\nA=1", "x".repeat(100_000))));
    assert_eq!((loaded.unwrap().project.services["s299"].environment["A"].value.as_str(), reads), ("1", 1));
}

#[test]
fn what_the_long_forms_repeat_counts() {
    let long = "x".repeat(100_000);
    let networks = lines(200, |index| format!("  n{index}:"));
    for text in [
        services(200, |_| "{image: a, environment: [LONG]}".to_owned()),
        format!("{ONE}    extra_hosts:\n      ? {long}\n      : [{}]", "10.0.0.1,".repeat(200)),
        format!("networks: &all\n{networks}{ONE}    container_name: {long}\n    networks: *all"),
    ] {
        assert_refused(&text, "", "more than 16 MiB of text");
    }
}

#[test]
fn a_file_that_many_services_extend_is_read_once() {
    let text = services(600, |index| format!("{{extends: {{file: base, service: s{index}}}}}"));
    let (loaded, reads) = outcome(&text, |_| Ok(services(600, |index| format!("{{image: i{index}}}"))));
    assert_eq!((loaded.unwrap().project.services["s599"].image.value.as_str(), reads), ("i599", 1));
}

#[test]
fn each_copy_of_an_extended_service_counts() {
    let text = services(200, |_| "{extends: {file: base, service: app}}".to_owned());
    assert_refused(&text, &format!("{ONE}    user: $LONG"), "more than 16 MiB of text");
}

#[test]
fn a_long_chain_is_too_deep_and_no_circle() {
    let link = |index| {
        if index == 0 { "{image: a, user: u}".to_owned() } else { format!("{{image: b, extends: s{}}}", index - 1) }
    };
    assert!(loaded(&services(65, link), "").project.services["s64"].user.is_some());
    assert_refused(&services(66, link), "", "f:67:19: this chain of `extends` is too deep: at most 64 levels are read");

    let next =
        |path: &str| Ok(if path.ends_with(".env") { String::new() } else { format!("include: [/x{}]", &path[1..]) });
    let errors = outcome(&format!("include: [/x]\n{ONE}"), next).0.unwrap_err();
    assert!(errors[0].ends_with("this chain of `include` is too deep: at most 64 levels are read"), "{errors:?}");
}

#[test]
fn a_large_file_is_refused_for_its_size() {
    let (large, why) = (" ".repeat(20_000_000), "the file has 20000000 bytes: at most 4194304 are read");
    assert_refused(&large, "", why);
    for key in ["env_file: other", "label_file: other", "extends: {file: other, service: app}"] {
        assert_refused(&format!("{ONE}    {key}"), &large, why);
    }
}

#[test]
fn files_that_are_too_large_are_not_read_without_end() {
    let text = services(300, |index| format!("{{image: a, env_file: f{index}}}"));
    let (loaded, reads) = outcome(&text, |_| Err(io::ErrorKind::FileTooLarge.into()));
    assert!(loaded.is_err() && reads == 4, "{reads}");
}

#[test]
fn many_notes_hide_no_error() {
    let text = services(1_100, |_| "{image: $UNSET-a}".to_owned()) + "  z: {image: a, secrets: [key]}";
    assert_refused(&text, "", "the secret key is not declared");
}

#[test]
fn an_error_does_not_repeat_a_long_value() {
    assert_refused(&format!("{ONE}    user: ${{UNSET:?$LONG}}"), "", "(cut: 100000 bytes in all)");
}

#[test]
fn a_long_chain_of_dependencies_loads() {
    let text = services(10_000, |index| format!("{{image: a, depends_on: [s{}]}}", index + 1));
    assert_eq!(loaded(&text, "").project.services.len(), 10_000);
}

#[test]
fn long_lists_are_merged() {
    let list = |from: usize| lines(60_000, |index| format!("    - d{}", from + index));
    let text = format!("{ONE}    dns_search:\n{}---\n{ONE}    dns_search:\n{}", list(0), list(59_000));
    assert_eq!(loaded(&text, "").project.services["app"].dns_search.len(), 119_000);
}

#[test]
fn three_thousand_ordinary_services_load() {
    let service = |index| {
        format!(
            "
    extends: {{file: base, service: app}}
    image: registry.example.com/team/service-{index}:1.2.3
    command: [serve, --port, '8080']
    env_file: common.env
    environment: {{NAME: service-{index}, LOG_LEVEL: info, DATABASE: 'postgres://db/service-{index}'}}
    ports: ['{}:8080']
    volumes: ['data:/var/lib/data']
    networks: [front, back]
    healthcheck: {{test: 'curl -f localhost:8080', interval: 10s, retries: 3}}
    deploy:
      replicas: 2
      labels: {{team: shop, tier: backend}}
      placement: {{constraints: [node.role == worker]}}
      resources: {{limits: {{cpus: '0.5', memory: 256M}}}}
      update_config: {{order: start-first, delay: 5s}}",
            10_000 + index
        )
    };
    let text = services(3_000, service) + "networks: {front: , back: }\nvolumes: {data: }";
    let other =
        |path: &str| Ok(if path == "base" { ONE.to_owned() } else { lines(20, |index| format!("V{index}=value")) });
    let loaded = outcome(&text, other).0.unwrap_or_else(|errors| panic!("{}", errors[0]));
    assert_eq!(loaded.project.in_stack("shop").unwrap().project.services.len(), 3_000);
}

proptest! {
    #[test]
    fn exactly_the_services_of_circles_depend_on_themselves(edges in proptest::collection::btree_set((0..6_usize, 0..6_usize), 0..10)) {
        let awaited = |from| edges.iter().filter(move |edge| edge.0 == from).map(|edge| edge.1);
        let text = services(6, |from| format!("{{image: a, depends_on: [{}]}}", lines(6, |to| match edges.contains(&(from, to)) {
            true => format!("s{to},"),
            false => String::new(),
        }).replace('\n', "")));
        let reached = |service| {
            let mut reached: BTreeSet<usize> = awaited(service).collect();
            for _ in 0..6 {
                reached.extend(reached.clone().into_iter().flat_map(awaited));
            }
            reached
        };
        let up = Surroundings { dialect: Dialect::Up { name: Some("shop".to_owned()) }, ..Surroundings::default() };
        let errors = load(&[Source { name: "f".to_owned(), text: text.clone() }], &up, &|_| Ok(Vec::new())).err();
        let of_swarm = loaded(&text, "").project.services;
        for service in 0..6 {
            let is_said = errors.iter().flatten().any(|it| it.to_string().contains(&format!("s{service} depends on itself")));
            prop_assert_eq!(is_said, reached(service).contains(&service), "{}", text);
            // A file for Swarm loses exactly the dependencies inside its circles.
            let kept = awaited(service).filter(|on| !reached(*on).contains(&service)).map(|on| format!("s{on}"));
            prop_assert!(kept.eq(of_swarm[&format!("s{service}")].depends_on.keys().cloned()), "{}", text);
        }
    }
}
