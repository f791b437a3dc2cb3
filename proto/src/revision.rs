//! What the clients of earlier releases know of a service's spec.
//!
//! A client reads a spec, changes it, and sends all of it back. Protobuf libraries drop the fields that they do not know, so
//! the manager puts those back. A new field gets a number above all others of its message, and a new revision here.
//! A released revision never changes.

use prost::{
    Message,
    encoding::{DecodeContext, decode_key, skip_field},
};
use shoal_common::{
    Invalid, NetworkId,
    route::{self, Route},
};
use std::{collections::BTreeSet, net::IpAddr};

use crate::pb;

/// What this build's client sends as the `revision` of an update or a deploy.
pub const SPEC_REVISION: u32 = 5;

/// The clients of 0.3 and of 0.4 both send this revision, but only those of 0.4 know fixed addresses.
const AMBIGUOUS: u32 = 4;
/// The highest field number of a network that the clients of 0.4 know.
const LAST_FIXED_ADDRESS: u32 = 5;
/// The first revision whose clients know the guards of routes, and ports at the address of a whole family.
const KNOWS_GUARDS: u32 = 4;

/// The highest field numbers that a revision has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Known {
    service: u32,
    container: u32,
    mount: u32,
    placement: u32,
    update: u32,
    publish: u32,
    network: u32,
}

/// The fields that each earlier revision knows. The first two releases send no revision number.
const REVISIONS: [Known; SPEC_REVISION as usize] = [
    Known { service: 12, container: 24, mount: 5, placement: 2, update: 2, publish: 4, network: 2 },
    Known { service: 22, container: 50, mount: 22, placement: 11, update: 14, publish: 4, network: 2 },
    Known { service: 25, container: 66, mount: 22, placement: 12, update: 14, publish: 6, network: 2 },
    Known { service: 27, container: 66, mount: 23, placement: 13, update: 14, publish: 6, network: 2 },
    Known { service: 27, container: 66, mount: 23, placement: 13, update: 17, publish: 6, network: 2 },
];

/// The fields of [`SPEC_REVISION`]. Once it is released, it moves to the list above before a field is added.
const PRESENT: Known =
    Known { service: 27, container: 66, mount: 23, placement: 13, update: 17, publish: 6, network: 6 };

const _: () = {
    let Known { service, container, mount, placement, update, publish, network } =
        include!(concat!(env!("OUT_DIR"), "/highest.rs"));
    assert!(
        service == PRESENT.service
            && container == PRESENT.container
            && mount == PRESENT.mount
            && placement == PRESENT.placement
            && update == PRESENT.update
            && publish == PRESENT.publish
            && network == PRESENT.network,
        "a spec has a new field, which earlier clients would erase: give it a revision"
    );
};

impl pb::UpdateServiceRequest {
    /// The request's spec, completed with those fields of the `present` one that the client cannot know.
    pub fn completed_spec(&self, present: impl FnOnce() -> pb::ServiceSpec) -> Option<pb::ServiceSpec> {
        let mut spec = self.spec.clone()?;
        let revision = match self.revision {
            // The client has read a spec and dropped the rollback policy, which managers always send. So it is of the
            // first release.
            0 if self.version != 0 && spec.rollback.is_none() => 0,
            0 => 1,
            named => named,
        };
        if revision < SPEC_REVISION {
            complete_service(&mut spec, present(), revision);
        }
        Some(spec)
    }
}

impl pb::DeployStackRequest {
    /// Completes each service with those fields of its `present` spec that the client cannot know. The first release
    /// had no stacks.
    pub fn complete(&mut self, present: impl Fn(&str) -> Option<pb::ServiceSpec>) {
        let revision = self.revision.max(1);
        for spec in self.services.iter_mut().filter(|_| revision < SPEC_REVISION) {
            if let Some(present) = present(&spec.name) {
                complete_service(spec, present, revision);
            }
        }
    }
}

impl pb::ServiceSpec {
    /// Refuses to remove a fixed address if the `revision` does not tell whether the client means that. A request may still
    /// change the address, or leave the network. `id_of` finds the network that the request names.
    pub fn check_fixed_addresses(
        &self,
        revision: u32,
        present: impl FnOnce() -> Option<Self>,
        id_of: impl Fn(&str) -> Option<NetworkId>,
    ) -> Result<(), Invalid> {
        let Some(present) = (revision == AMBIGUOUS).then(present).flatten() else { return Ok(()) };
        for sent in &self.networks {
            let id = id_of(&sent.network).map(|id| id.to_string());
            let Some(has) = present.networks.iter().find(|it| Some(&it.network) == id.as_ref()) else { continue };
            let families = [(&has.ip, &sent.ip), (&has.ip6, &sent.ip6)];
            if let Some((address, _)) = families.into_iter().find(|(has, sent)| !has.is_empty() && sent.is_empty()) {
                let reason = format!(
                    "the request would remove this fixed address of service {}, and a client of 0.3 or 0.4 may do that by \
                     accident; to keep or to remove it, repeat the command with the client of Shoal 0.5 or later (write a \
                     saved plan again; in the gRPC API, send revision {SPEC_REVISION})",
                    present.name
                );
                return Err(Invalid::because("networks", address, reason));
            }
        }
        Ok(())
    }
}

fn complete_service(spec: &mut pb::ServiceSpec, mut present: pb::ServiceSpec, revision: u32) {
    let known = REVISIONS[revision as usize];
    for sidecar in &mut spec.sidecars {
        let same = present.sidecars.iter().find(|other| other.name == sidecar.name);
        sidecar.member = sidecar.member.take().or_else(|| same?.member.clone());
        if let Some((container, present)) = sidecar.container.as_mut().zip(same.and_then(|s| s.container.as_ref())) {
            complete_container(container, present, known);
        }
    }
    complete(spec, &present, known.service);
    if let Some((container, present)) = spec.container.as_mut().zip(present.container.as_ref()) {
        complete_container(container, present, known);
    }
    if let Some(placement) = &mut present.placement {
        // The platforms belong to the image, which the client may have changed.
        placement.platforms.clear();
        complete(spec.placement.get_or_insert_default(), placement, known.placement);
    }
    // Each existing port is matched once, because two ports may differ in nothing but their addresses.
    for publish in &mut spec.publish {
        if let Some(same) = present.publish.iter().position(|other| port(other) == port(publish)) {
            let present = present.publish.remove(same);
            complete(publish, &present, known.publish);
            // Earlier clients read `0.0.0.0` and `::` as no address, which would open the other family.
            if revision < KNOWS_GUARDS
                && publish.host_ip.is_empty()
                && present.host_ip.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
            {
                publish.host_ip = present.host_ip;
            }
        }
    }
    for attachment in &mut spec.networks {
        if let Some(same) = present.networks.iter().find(|other| other.network == attachment.network) {
            complete(attachment, same, if revision == AMBIGUOUS { LAST_FIXED_ADDRESS } else { known.network });
        }
    }
    if revision < KNOWS_GUARDS {
        keep_guards(&mut spec.routes, &present.routes);
    }
    for (policy, present) in [(&mut spec.update, present.update), (&mut spec.rollback, present.rollback)] {
        if let Some((policy, present)) = policy.as_mut().zip(present) {
            complete(policy, &present, known.update);
        }
    }
}

/// A client before [`KNOWS_GUARDS`] cannot write `auth` or `allow`, so it must not open a route by leaving them out.
fn keep_guards(texts: &mut Vec<String>, present: &[String]) {
    let parsed = |texts: &[String]| texts.iter().map(|text| text.parse()).collect::<Result<Vec<Route>, _>>().ok();
    let Some((sent, present)) = parsed(texts).zip(parsed(present)) else { return };
    let (mut routes, knows_guards) = (sent.clone(), sent.iter().any(|route| !route.options.guard.is_open()));
    route::keep_guards(&mut [&mut routes], &Vec::from_iter(&present), &[]);
    // A program that copies the texts of routes may write these keys, whatever revision it names.
    if routes != sent && !knows_guards {
        *texts = routes.into_iter().map(Into::into).collect();
    }
}

/// The key that matches a port between two specs. It ignores the mode, and the target unless no port number is published.
fn port(publish: &pb::Publish) -> (u32, Option<u32>, &str) {
    let protocol = if publish.protocol.is_empty() { "tcp" } else { &publish.protocol };
    (publish.published, (publish.published == 0).then_some(publish.target), protocol)
}

fn complete_container(container: &mut pb::ContainerSpec, present: &pb::ContainerSpec, known: Known) {
    complete(container, present, known.container);
    for mount in &mut container.mounts {
        let is_same = |other: &&pb::Mount| only(*other, |number| number <= known.mount) == mount.encode_to_vec();
        if let Some(same) = present.mounts.iter().find(is_same) {
            mount.clone_from(same);
        }
    }
}

/// Copies the fields with numbers above `known`, unless the message already has them.
fn complete<M: Message>(message: &mut M, present: &M, known: u32) {
    let mut sent = BTreeSet::new();
    only(message, |number| sent.insert(number));
    let missing = only(present, |number| number > known && !sent.contains(&number));
    message.merge(&missing[..]).expect("whole fields of a message can be decoded");
}

/// The encoded fields whose numbers are wanted.
fn only(message: &impl Message, mut is_wanted: impl FnMut(u32) -> bool) -> Vec<u8> {
    let encoded = message.encode_to_vec();
    let (mut rest, mut wanted) = (&encoded[..], Vec::new());
    while !rest.is_empty() {
        let field = rest;
        let read = decode_key(&mut rest)
            .and_then(|(number, kind)| skip_field(kind, number, &mut rest, DecodeContext::default()).map(|()| number));
        if is_wanted(read.expect("what prost has encoded can be decoded")) {
            wanted.extend_from_slice(&field[..field.len() - rest.len()]);
        }
    }
    wanted
}

#[cfg(test)]
mod tests {
    use super::*;
    use pb::service_spec::Mode;

    #[test]
    fn an_earlier_client_keeps_fixed_addresses() {
        let plain = pb::NetworkAttachment { network: "net-4".into(), ..Default::default() };
        let fixed = pb::NetworkAttachment { ip: "10.0.0.9".into(), requires_ip: true, ..plain.clone() };
        let with = |network| pb::ServiceSpec { networks: vec![network], ..Default::default() };
        let mut sent = with(plain);
        complete_service(&mut sent, with(fixed.clone()), 3);
        assert_eq!(sent, with(fixed));
    }

    #[test]
    fn revision_4_may_do_all_but_remove_a_fixed_address() {
        let with = |network: &str, ip: &str, ip6: &str, requires_ip| {
            let (network, ip, ip6) = (network.into(), ip.into(), ip6.into());
            let networks = vec![pb::NetworkAttachment { network, ip, ip6, requires_ip, ..Default::default() }];
            pb::ServiceSpec { name: "web".into(), networks, ..rich() }
        };
        let present = || with("net-4", "10.0.0.9", "fd00::9", true);
        let id_of = |name: &str| Some(NetworkId(if ["blue", "net-4"].contains(&name) { 4 } else { 5 }));
        for (sent, removed) in [
            (with("net-4", "", "", false), Some("10.0.0.9")),
            (with("blue", "", "", false), Some("10.0.0.9")),
            (with("blue", "10.0.0.9", "", true), Some("fd00::9")),
            (with("net-4", "10.0.0.9", "fd00::9", false), None),
            (with("blue", "10.0.0.8", "fd00::8", true), None),
            (with("green", "", "", false), None),
            (rich(), None),
        ] {
            for revision in [4, SPEC_REVISION] {
                let request = pb::UpdateServiceRequest { spec: Some(sent.clone()), revision, ..Default::default() };
                assert_eq!(request.completed_spec(present).as_ref(), Some(&sent));
                let said = sent.check_fixed_addresses(revision, || Some(present()), id_of).map_err(|it| it.to_string());
                match removed.filter(|_| revision == 4) {
                    Some(address) => assert!(said.is_err_and(|it| it.contains(address) && it.contains("Shoal 0.5"))),
                    None => assert_eq!(said, Ok(())),
                }
            }
        }
    }

    #[test]
    fn each_revision_has_the_fields_of_the_releases_that_sent_it() {
        let row = |revision: usize| REVISIONS.get(revision).copied().unwrap_or(PRESENT);
        let releases = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/testdata/releases");
        let mut compared = BTreeSet::new();
        for entry in std::fs::read_dir(releases).unwrap().map(Result::unwrap) {
            let release = entry.file_name().into_string().unwrap();
            let revision = match release.as_str() {
                "65deef2" => 0,
                "ba15643" => 1,
                "bc1714e" => 2,
                "580a2f8" => 3,
                "8fdda33" | "0aa9f90" => 4,
                "220abb1" => 5,
                _ => panic!("add the revision that release {release} sends"),
            };
            let api = std::fs::read_to_string(entry.path().join("api.txt")).unwrap();
            let highest = |message: &str| {
                let prefix = format!("field {message}.");
                let numbers = api.lines().filter_map(|line| line.strip_prefix(&prefix)?.split(' ').nth(2));
                numbers.map(|number| number.parse::<u32>().unwrap()).max().unwrap()
            };
            let recorded = Known {
                service: highest("ServiceSpec"),
                container: highest("ContainerSpec"),
                mount: highest("Mount"),
                placement: highest("Placement"),
                update: highest("UpdatePolicy"),
                publish: highest("Publish"),
                network: highest("NetworkAttachment"),
            };
            let network = if release == "0aa9f90" { LAST_FIXED_ADDRESS } else { row(revision).network };
            assert_eq!(
                Known { network, ..row(revision) },
                recorded,
                "revision {revision} was released with {release}, and cannot change"
            );
            compared.insert(revision);
        }
        assert!((0..REVISIONS.len()).all(|revision| compared.contains(&revision)), "{compared:?}");
    }

    fn rich() -> pb::ServiceSpec {
        let mount = pb::Mount { source: "data".into(), target: "/d".into(), no_copy: true, ..Default::default() };
        let container = pb::ContainerSpec {
            image: "web".into(),
            init: true,
            files: vec![pb::FileMount { name: "key".into(), ..Default::default() }],
            apparmor: "unconfined".into(),
            mounts: vec![mount],
            ..Default::default()
        };
        let update = pb::UpdatePolicy { order: "start-first".into(), ..Default::default() };
        pb::ServiceSpec {
            mode: Some(Mode::Replicas(1)),
            container: Some(container),
            placement: Some(pb::Placement { rebalances: true, ..Default::default() }),
            rollback: Some(update.clone()),
            update: Some(update),
            forced: 3,
            allow_from: vec!["web:80".into()],
            allow_to: vec!["192.0.2.0/24".into()],
            resolve_early: true,
            ..Default::default()
        }
    }

    fn completed(spec: pb::ServiceSpec, revision: u32) -> pb::ServiceSpec {
        let request = pb::UpdateServiceRequest { spec: Some(spec), version: 7, revision, ..Default::default() };
        request.completed_spec(rich).unwrap()
    }

    #[test]
    fn an_earlier_client_does_not_open_a_port_that_is_bound_to_an_address() {
        let at = |ip: &str| pb::Publish { published: 8080, target: 80, host_ip: ip.into(), ..Default::default() };
        let with = |publish: [pb::Publish; 2]| pb::ServiceSpec { publish: publish.into(), ..rich() };
        let request = pb::UpdateServiceRequest { spec: Some(with([at(""), at("")])), version: 7, ..Default::default() };
        let present = with([at("127.0.0.1"), at("::1")]);
        assert_eq!(request.completed_spec(|| present.clone()), Some(present.clone()));
        for (revision, expected) in [(0, &present), (SPEC_REVISION, request.spec.as_ref().unwrap())] {
            let mut deploy = pb::DeployStackRequest {
                services: Vec::from_iter(request.spec.clone()),
                revision,
                ..Default::default()
            };
            deploy.complete(|_| Some(present.clone()));
            assert_eq!(&deploy.services[0], expected);
        }
        // Managers spell the defaults out, and a stack file's request does not.
        let spelled = |ip| pb::Publish { protocol: "tcp".into(), mode: "ingress".into(), ..at(ip) };
        let mut deploy = pb::DeployStackRequest { services: Vec::from_iter(request.spec), ..Default::default() };
        deploy.complete(|_| Some(with([spelled("127.0.0.1"), spelled("::1")])));
        assert_eq!(deploy.services, [present]);
    }

    #[test]
    fn a_client_that_drops_the_address_of_a_whole_family_does_not_open_the_other() {
        let with = |ip: &str| pb::ServiceSpec {
            publish: vec![pb::Publish { published: 5432, target: 5432, host_ip: ip.into(), ..Default::default() }],
            ..rich()
        };
        for (revision, present, expected) in [(3, "0.0.0.0", "0.0.0.0"), (3, "127.0.0.1", ""), (4, "0.0.0.0", "")] {
            let request = pb::UpdateServiceRequest { spec: Some(with("")), version: 7, revision, ..Default::default() };
            assert_eq!(request.completed_spec(|| with(present)), Some(with(expected)));
        }
    }

    #[test]
    fn a_client_of_the_first_release_scales_a_service_and_changes_nothing_else() {
        let mount = pb::Mount { source: "data".into(), target: "/d".into(), ..Default::default() };
        let sent = pb::ServiceSpec {
            mode: Some(Mode::Replicas(2)),
            container: Some(pb::ContainerSpec { image: "web".into(), mounts: vec![mount], ..Default::default() }),
            placement: Some(pb::Placement::default()),
            update: Some(pb::UpdatePolicy::default()),
            ..Default::default()
        };
        assert_eq!(completed(sent, 0), pb::ServiceSpec { mode: Some(Mode::Replicas(2)), ..rich() });
    }

    #[test]
    fn an_earlier_client_does_not_open_a_route() {
        let with = |route: &str| pb::ServiceSpec { routes: vec![route.into()], ..rich() };
        for (revision, expected) in [(3, "host=a,port=81,auth=users"), (4, "a:81"), (SPEC_REVISION, "a:81")] {
            let request =
                pb::UpdateServiceRequest { spec: Some(with("a:81")), version: 7, revision, ..Default::default() };
            assert_eq!(request.completed_spec(|| with("host=a,port=80,auth=users")), Some(with(expected)));
        }
    }

    #[test]
    fn a_client_removes_what_it_knows_and_nothing_else() {
        let mut sent = rich();
        let container = sent.container.as_mut().unwrap();
        (container.files, container.apparmor) = Default::default();
        let second_release = completed(sent.clone(), 0).container.unwrap();
        assert_eq!((second_release.files.len(), second_release.apparmor.as_str()), (0, "unconfined"));
        assert_eq!(completed(sent.clone(), SPEC_REVISION), sent);
        let without_rules =
            pb::ServiceSpec { allow_from: Vec::new(), allow_to: Vec::new(), resolve_early: false, ..rich() };
        assert_eq!(completed(without_rules.clone(), 0), rich());
        assert_eq!(completed(without_rules.clone(), SPEC_REVISION), without_rules);
    }
}
