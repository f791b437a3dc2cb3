//! The `auth` and `allow` of routes, their files, and wildcards.

use shoal_common::{
    NodeId,
    assignment::ProxyAssignment,
    file::{Content, FileKind},
    task::TaskState,
};
use shoal_state::{
    CertificateSource::{Secret, SelfSigned},
    Command, FileSpec, Outcome,
};

use crate::{
    rights::{deploy, lacking},
    routes::{refusal, remove, routed},
    world::World,
};

fn users(user: &str) -> Content {
    Content(format!("{user}:$apr1$salt${}\n", "a".repeat(22)).into())
}

/// Deploys the stack's service `web` with these routes, and its secret `users` with this content.
fn with(stack: &str, routes: &[&str], content: Option<Content>) -> Command {
    let mut command = deploy(stack, routed(&format!("{stack}_web"), routes));
    let Command::DeployStack { spec, .. } = &mut command else { unreachable!() };
    let (kind, name) = (FileKind::Secret, format!("{stack}_users").parse().unwrap());
    spec.files.extend(content.map(|content| FileSpec {
        kind,
        name,
        labels: Default::default(),
        content,
        template: false,
    }));
    command
}

fn routes(w: &World) -> Vec<String> {
    w.state.routes().map(|(_, route)| route.to_string()).collect()
}

fn proxy(w: &World) -> ProxyAssignment {
    shoal_state::assignment(&w.state, NodeId(1)).unwrap().node.unwrap().proxy.clone().unwrap()
}

fn update(w: &mut World, content: Content) -> Outcome {
    let (kind, name, content) = (FileKind::Secret, "shop_users".parse().unwrap(), Some(content));
    w.apply(Command::UpdateFile { kind, name, labels_add: Default::default(), labels_remove: Vec::new(), content })
}

const GUARDED: &str = "host=a.test,port=80,auth=shop_users";

#[test]
fn a_password_file_is_usable_for_as_long_as_a_route_has_it() {
    let mut w = World::three_nodes();
    assert!(refusal(w.apply(with("shop", &[GUARDED], None))).contains("no secret shop_users"));
    assert!(refusal(w.apply(with("shop", &[GUARDED], Some(Content("ann:x".into()))))).contains("line 1 has no hash"));
    w.apply(with("shop", &[GUARDED], Some(users("ann")))).unwrap();
    assert!(refusal(update(&mut w, Content("# nobody".into()))).contains("no user"));
    assert!(refusal(update(&mut w, Content(vec![b'#'; 200 << 10]))).contains("128 KiB"));
    let names = vec!["shop_users".parse().unwrap()];
    assert!(refusal(w.apply(Command::RemoveFiles { kind: FileKind::Secret, names })).contains("shop_web"));
    let before = proxy(&w).files;
    update(&mut w, users("bo")).unwrap();
    assert!(before.len() == 1 && proxy(&w).files != before);

    let bob = w.user("bob", &["deploy:blog"]);
    let borrowed = with("blog", &["host=b.test,port=80,auth=shop_users"], None);
    assert_eq!(lacking(w.by(bob, None, borrowed)).as_deref(), Some("use:shop"));
}

#[test]
fn no_rollback_opens_a_route_or_brings_a_user_back() {
    let admin = "host=b.test,path=/admin,port=81,allow=10.0.0.0/8";
    for first in [
        with("shop", &["a.test:79", "b.test:79"], None),
        with("shop", &["a.test:79", "b.test:79"], Some(users("gone"))),
    ] {
        let mut w = World::three_nodes();
        w.apply(first).unwrap();
        w.apply(with("shop", &[GUARDED, "b.test:80", admin], Some(users("ann")))).unwrap();
        let expected = [GUARDED.replace("80", "79"), "b.test:79".into(), admin.replace("81", "79")];

        let (mut own, web) = (w.clone(), w.state.find_service("shop_web").unwrap());
        let spec = Box::new(web.rollback_spec().unwrap().clone());
        own.apply(Command::UpdateService { service: web.id, version: web.version, spec, rollback: true }).unwrap();
        assert_eq!(routes(&own), expected);

        w.apply(Command::RollBackStack { name: "shop".parse().unwrap(), to: None }).unwrap();
        assert_eq!(routes(&w), expected);
        assert!(w.state.route_files().map(|(_, content)| content).eq([&users("ann").0[..]]));
        w.apply(with("shop", &["a.test:79"], Some(users("ann")))).unwrap();
        assert_eq!(routes(&w), ["a.test:79"], "a deploy opens it");
    }
}

#[test]
fn a_canary_neither_closes_its_route_nor_outlives_its_guard() {
    let mut w = World::three_nodes();
    let (open, closed) = ("host=a.test,port=80,weight=5", "host=a.test,port=80,weight=5,allow=::1");
    w.apply(with("shop", &["a.test:80"], None)).unwrap();
    assert!(refusal(w.apply(with("new", &[closed], None))).contains("another auth or allow"));
    w.apply(with("new", &[open], None)).unwrap();
    w.apply(with("shop", &["host=a.test,port=80,allow=::1"], None)).unwrap();
    assert!(refusal(w.apply(remove("shop"))).contains("canary new_web would lose"));
    w.apply(with("new", &[closed], None)).unwrap();
    w.apply(remove("shop")).unwrap();
}

#[test]
fn a_new_guarded_route_does_not_leave_its_requests_with_an_open_one() {
    let mut w = World::three_nodes();
    let web = w.service(routed("web", &["a.test:80"]));
    w.orchestrate(vec![w.create(web, 1, Some(2))]);
    w.report(2, w.task(web, 1), TaskState::Running);
    let new = w.service(routed("new", &["a.test/api:80", "host=a.test,path=/admin,port=80,allow=::1"]));
    let new = &w.state.services[&new];
    assert_eq!(Vec::from_iter(new.spec.routes.iter().map(|route| new.is_pending(route))), [true, false]);
}

#[test]
fn a_pending_guarded_route_is_served_when_its_stand_in_opens() {
    let mut w = World::three_nodes();
    w.apply(with("shop", &["host=a.test,port=80,allow=::1"], None)).unwrap();
    let web = w.state.find_service("shop_web").unwrap().id;
    w.orchestrate(vec![w.create(web, 1, Some(2))]);
    w.report(2, w.task(web, 1), TaskState::Running);
    let new = w.service(routed("new", &["host=a.test,path=/admin,port=80,allow=::1"]));
    assert!(w.state.services[&new].pending_routes.is_some());
    w.apply(with("shop", &["a.test:80"], None)).unwrap();
    assert!(w.state.services[&new].pending_routes.is_none());
}

#[test]
fn no_prune_leaves_a_canary_without_its_guard() {
    let mut w = World::three_nodes();
    w.apply(with("shop", &["host=a.test,port=80,allow=::1"], None)).unwrap();
    w.apply(with("new", &["host=a.test,port=80,weight=5"], None)).unwrap();
    let mut command = deploy("shop", routed("shop_other", &[]));
    let Command::DeployStack { prune, .. } = &mut command else { unreachable!() };
    *prune = true;
    assert!(refusal(w.apply(command)).contains("canary new_web would lose"));
}

#[test]
fn a_wildcard_takes_no_name_of_another_stack_and_loses_none_to_one() {
    let mut w = World::three_nodes();
    let (ana, bob) = (w.user("ana", &["deploy:shop"]), w.user("bob", &["deploy:blog"]));
    let wildcard = || with("shop", &["host=*.a.test,port=80,cert=shop_users", "own.a.test:80"], Some(users("x")));
    w.by(bob, None, with("blog", &["blog.a.test:80"], None)).unwrap();
    assert!(lacking(w.by(ana, None, wildcard())).is_some());
    w.apply(wildcard()).unwrap();
    assert!(lacking(w.by(bob, None, with("blog", &["new.a.test:80"], None))).is_some());
    let sources = Vec::from_iter(w.state.certificate_sources().into_values());
    assert!(matches!(&sources[..], [Secret(..), SelfSigned, Secret(..)]), "only its own name shares it: {sources:?}");
    w.by(bob, None, remove("blog")).unwrap();
    assert_eq!(proxy(&w).reserved, ["blog.a.test".parse().unwrap()]);
    w.by(bob, None, with("blog", &["blog.a.test:80"], None)).unwrap();
}
