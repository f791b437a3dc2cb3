//! The services of a stack file that share a volume run on one host, whichever client sends them.

use shoal_common::{
    label::{STACK, STACK_IMAGE},
    service::{EndpointMode, Mode, Mount, ServiceSpec},
    setting::ONE_HOST,
};
use shoal_control::sharers::{label_file, label_service};
use shoal_state::Command;
use std::collections::BTreeSet;

use crate::{
    data::mount,
    lab::{Lab, spec},
    stacks::{change, deploy, has, hosts, id, on},
};

/// A service in words. A letter is a volume, which is read-only in capitals.
fn service(n: usize, words: &str) -> ServiceSpec {
    let mut spec = ServiceSpec { endpoint_mode: EndpointMode::Vip, ..spec(&format!("shop_s{n}"), 1) };
    spec.labels.extend([(STACK, "shop"), (STACK_IMAGE, "busybox")].map(|(key, it)| (key.to_owned(), it.to_owned())));
    for word in words.split(' ') {
        match word {
            "three" => spec.mode = Mode::Replicated { replicas: 3 },
            "global" => spec.mode = Mode::Global,
            "dnsrr" => spec.endpoint_mode = EndpointMode::DnsRr,
            "apart" => spec.placement.max_replicas_per_node = 1,
            "routed" => spec.routes = vec!["a.test:80".parse().unwrap()],
            "on1" => spec = on(1, spec),
            "on2" => spec = on(2, spec),
            "A" => spec.container.mounts.push(Mount { read_only: true, ..mount("vol-a") }),
            letter => spec.container.mounts.push(mount(&format!("vol-{letter}"))),
        }
    }
    spec
}

fn file(services: &[&str]) -> Vec<ServiceSpec> {
    services.iter().enumerate().map(|(n, words)| service(n, words)).collect()
}

fn labelled(services: &[&str], lab: &Lab) -> (Vec<ServiceSpec>, bool) {
    let mut specs = file(services);
    let warnings = label_file(&mut Vec::from_iter(&mut specs), &lab.state);
    (specs, !warnings.is_empty())
}

#[test]
fn new_sharers_get_one_host_and_replicas_with_files_of_their_own_spread() {
    type Services<'a> = &'a [&'a str];
    let cases: [(Services<'_>, Services<'_>, &str, bool); 15] = [
        (&[], &["a", "A", "b"], "01", false),
        (&[], &["a three", "A"], "", true),
        (&[], &["a three", "A routed"], "01", false),
        (&[], &["a three", "a"], "01", false),
        (&[], &["a", "A three"], "01", false),
        (&[], &["a three"], "", false),
        (&[], &["A", "A"], "", false),
        (&[], &["A b three", "a"], "", true),
        (&[], &["a three dnsrr", "A"], "", true),
        (&[], &["a three apart", "A"], "", true),
        (&[], &["a global", "A"], "", false),
        (&[], &["a on1", "a on2"], "", true),
        (&["a", "A"], &["a", "A"], "", false),
        (&["a"], &["a", "A"], "1", false),
        (&["a three"], &["a three", "A"], "", true),
    ];
    for (before, now, expected, warns) in cases {
        let mut lab = Lab::new(3);
        if !before.is_empty() {
            lab.propose(deploy(&Vec::from_iter(&file(before)), true)).unwrap();
        }
        let (first, has_warned) = labelled(now, &lab);
        let tied = first.iter().enumerate().filter(|(_, it)| ONE_HOST.is_on(&it.labels)).map(|(n, _)| n.to_string());
        assert_eq!((&*String::from_iter(tied), has_warned), (expected, warns), "{before:?} {now:?}");
        lab.propose(deploy(&Vec::from_iter(&first), true)).unwrap();
        assert_eq!(labelled(now, &lab), (first, false), "{now:?} again");
    }
}

#[test]
fn services_that_arrive_one_by_one_gather_unless_a_later_one_must_spread() {
    let cases: [(&[&str], usize); 4] = [
        (&["a", "A", "a three"], 1),
        (&["a on2", "A"], 1),
        (&["a", "A", "A b three"], 3),
        (&["a", "A", "a three apart"], 3),
    ];
    for (services, expected) in cases {
        let (mut lab, mut used) = (Lab::new(3), BTreeSet::new());
        for mut spec in file(services) {
            label_service(&mut spec, &lab.state);
            let name = spec.name.to_string();
            change(&mut lab, Command::CreateService { spec: Box::new(spec) }).unwrap();
            lab.settle_in_time();
            used.extend(hosts(&lab, &name));
        }
        assert!(used.len() == expected && !used.contains(&0), "{services:?}: {used:?}");
        let mut again = service(1, services[1]);
        label_service(&mut again, &lab.state);
        assert_eq!(ONE_HOST.is_on(&again.labels), expected == 1, "{services:?} again");
    }
}

#[test]
fn a_writer_that_is_scaled_up_beside_a_reader_spreads() {
    let mut lab = Lab::new(2);
    let (specs, _) = labelled(&["a dnsrr", "A"], &lab);
    change(&mut lab, deploy(&Vec::from_iter(&specs), true)).unwrap();
    lab.settle_in_time();
    assert_eq!(hosts(&lab, "shop_s0"), hosts(&lab, "shop_s1"));
    lab.scale(id(&lab, "shop_s0"), 2);
    lab.settle_in_time();
    assert_eq!(BTreeSet::from_iter(hosts(&lab, "shop_s0")), BTreeSet::from([1, 2]));
}

#[test]
fn a_reader_whose_constraint_excludes_the_host_of_the_data_is_refused() {
    let mut lab = Lab::new(2);
    change(&mut lab, deploy(&[&service(0, "a on1")], true)).unwrap();
    lab.settle_in_time();
    let (specs, _) = labelled(&["a", "A on2"], &lab);
    has(&change(&mut lab, deploy(&Vec::from_iter(&specs), true)).unwrap_err(), "shoal volume move");
}
