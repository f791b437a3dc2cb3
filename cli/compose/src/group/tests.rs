use shoal_common::{
    container::RestartMode,
    service::{ServiceSpec, UpdateOrder},
};

use crate::{Dialect, Source, Surroundings, load, unfold};

/// The service of the file's only group, or the first error. `vpn` and `app` are further keys of these, and `others` further services.
fn folded(vpn: &str, app: &str, others: &str) -> Result<ServiceSpec<String>, String> {
    let text = format!(
        "services:\n  vpn: {{image: v, {vpn}}}\n  app: {{image: a, network_mode: 'service:vpn', {app}}}\n  {others}"
    );
    let around = Surroundings { dialect: Dialect::Up { name: Some("shop".to_owned()) }, ..Default::default() };
    let first = |all: Vec<crate::Diagnostic>| all.iter().map(ToString::to_string).collect::<String>();
    let loaded = load(&[Source { name: "f".to_owned(), text }], &around, &|_| Err(std::io::ErrorKind::NotFound.into()));
    let stack = loaded.map_err(first)?.project.in_stack("shop").map_err(first)?;
    let specs =
        stack.groups[0].members.iter().map(|it| stack.spec(&it.name, &stack.project.services[&it.name]).unwrap().0);
    stack.groups[0].fold(specs.collect()).map_err(|why| why.to_string())
}

#[test]
fn the_owner_gives_the_network_and_each_member_keeps_its_own_settings() {
    let vpn = "ports: ['80:80'], dns: [192.0.2.53], restart: always, x-shoal-keep: [/state], mem_limit: 1g, mem_reservation: 1m";
    let app =
        "restart: always, container_name: shop, mem_reservation: 1m, x-shoal-routes: ['a.test:80'], depends_on: [db]";
    let whole = folded(vpn, app, "db: {image: d, network_mode: 'service:app', restart: 'no'}").unwrap();
    assert_eq!((whole.name.as_str(), whole.publish.len(), whole.container.dns.servers.len()), ("shop_app", 1, 1));
    let aliases = Vec::from_iter(whole.networks[0].aliases.iter().map(|it| it.as_str()));
    assert_eq!(aliases, ["shop", "vpn", "db", "app", "shop_vpn", "shop_db"]);
    let members =
        Vec::from_iter(whole.sidecars.iter().flat_map(|it| &it.member).map(|it| (it.restart, it.after.len())));
    assert_eq!(members, [(RestartMode::Always, 0), (RestartMode::No, 1)]);
    assert_eq!(
        (whole.resources.reservations.memory_bytes, whole.sidecars[0].resources.limits.memory_bytes),
        (2 << 20, 1 << 30)
    );
    assert_eq!((&*whole.labels["x-shoal-keep"], whole.update.order), ("vpn:/state", UpdateOrder::StopFirst));
    let images =
        Vec::from_iter(unfold("shop", whole).into_iter().map(|it| format!("{} {}", it.name, it.container.image)));
    assert_eq!(images, ["shop_vpn v", "shop_db d", "shop_app a"]);
}

#[test]
fn what_one_service_cannot_keep_is_refused() {
    let waits = "web: {image: w, depends_on: {app: {condition: service_completed_successfully}}}";
    for (vpn, app, others, expected) in [
        ("", "scale: 2", "", "differ in `replicas`"),
        ("deploy: {placement: {constraints: [node.role==manager]}}", "", "", "differ in `placement`"),
        ("", "profiles: [extra]", "", "other profiles"),
        ("", "", waits, "app is a job"),
        ("", "", "setup: {image: s, network_mode: 'service:vpn'}", "would end when app ends"),
        ("", "restart: always", "setup: {image: s, network_mode: 'service:vpn', depends_on: [app]}", "when setup ends"),
        ("restart: always, ports: ['80:80']", "restart: 'no'", "", "would end when app ends"),
        ("", "ports: ['80:80']", "", "move that key to vpn"),
        ("", "networks: [default]", "", "move that key to vpn"),
        ("depends_on: [app]", "", "", "vpn cannot wait for app"),
        ("", "depends_on: [db]", "db: {image: d, depends_on: [vpn]}", "db waits for vpn"),
        ("network_mode: 'service:app'", "", "", "part of a cycle"),
        ("network_mode: 'service:gone'", "", "", "there is no service gone"),
        ("network_mode: host", "", "", "no sidecars"),
        ("deploy: {labels: {a: '1'}}", "deploy: {labels: {a: '2'}}", "", "one value for each label"),
    ] {
        let refusal = folded(vpn, app, others).map(drop).unwrap_err();
        assert!(refusal.contains(expected), "{expected}: {refusal}");
    }
}
