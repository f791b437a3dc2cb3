//! Routes: who has a name and the ports 80 and 443, and how proxies reach tasks.

use shoal_common::{
    Level,
    service::{Publish, PublishMode, ServiceSpec},
    task::TaskState,
};
use shoal_state::{Command, Outcome};

use crate::{
    rights::{deploy, lacking},
    world::{World, service},
};

pub(crate) fn routed(name: &str, routes: &[&str]) -> ServiceSpec {
    ServiceSpec { routes: routes.iter().map(|route| route.parse().unwrap()).collect(), ..service(name, 1, &[]) }
}

fn publishing(name: &str, port: u16, mode: PublishMode) -> ServiceSpec {
    let publish = Publish { published: Some(port), target: 80, protocol: Default::default(), mode, host_ip: None };
    ServiceSpec { publish: vec![publish], ..service(name, 1, &[]) }
}

pub(crate) fn refusal(outcome: Outcome) -> String {
    outcome.unwrap_err().to_string()
}

pub(crate) fn remove(stack: &str) -> Command {
    Command::RemoveStack { name: stack.parse().unwrap() }
}

#[test]
fn whoever_comes_second_to_the_ports_of_the_proxies_is_refused() {
    for (port, mode) in [(80, PublishMode::Ingress), (443, PublishMode::Host)] {
        let mut w = World::three_nodes();
        let (traefik, shop) =
            (deploy("edge", publishing("edge_proxy", port, mode)), deploy("shop", routed("shop_web", &["a.test:80"])));
        w.apply(traefik.clone()).unwrap();
        assert!(refusal(w.apply(shop.clone())).contains("in use by service edge_proxy"));
        w.apply(remove("edge")).unwrap();
        w.apply(shop).unwrap();
        assert!(refusal(w.apply(traefik.clone())).contains("for the routes of service shop_web"), "{mode:?}");
        w.apply(remove("shop")).unwrap();
        w.apply(traefik).unwrap();
    }
}

#[test]
fn a_route_is_shared_only_by_weights() {
    let mut w = World::three_nodes();
    let mut add = |name: &str, route| w.apply(deploy(name, routed(&format!("{name}_web"), &[route])));
    add("a", "a.test:80").unwrap();
    add("b", "a.test/api:80").unwrap();
    assert!(refusal(add("c", "A.test/:81")).starts_with("route a.test is in use by service a_web"));
    add("c", "host=a.test,port=80,weight=60").unwrap();
    assert!(refusal(add("d", "host=a.test,port=80,weight=41")).ends_with("more than 100"));
}

#[test]
fn a_name_stays_with_its_stack_after_its_last_route() {
    let mut w = World::three_nodes();
    let (ana, bob) = (w.user("ana", &["deploy:shop"]), w.user("bob", &["deploy:blog"]));
    let guest = w.user("cy", &["deploy:blog", "use:shop"]);
    let blog = || deploy("blog", routed("blog_web", &["a.test/blog:80"]));
    w.by(ana, None, deploy("shop", routed("shop_web", &["a.test:80"]))).unwrap();
    assert!(lacking(w.by(bob, None, blog())).is_some());
    assert!(lacking(w.by(bob, None, deploy("blog", routed("blog_web", &["a.test:80"])))).is_some());
    w.by(ana, None, remove("shop")).unwrap();
    assert!(lacking(w.by(bob, None, blog())).is_some());
    w.by(guest, None, blog()).unwrap();
}

#[test]
fn the_port_of_an_ended_task_is_not_given_to_the_next_one() {
    let mut w = World::three_nodes();
    let web = w.service(routed("web", &["a.test:80", "b.test:80", "a.test/api:81"]));
    let mut ports = Vec::new();
    for _ in 0..2 {
        w.orchestrate(vec![w.create(web, 1, Some(2))]);
        let task = w.task(web, 1);
        ports.extend(w.state.tasks[&task].route_ports.values().copied());
        w.report(2, task, TaskState::Failed);
        assert!(w.state.tasks[&task].route_ports.is_empty());
    }
    assert_eq!(ports, [61_000, 61_001, 61_002, 61_003]);
}

#[test]
fn a_restart_on_the_same_host_gets_its_port_again() {
    let mut w = World::three_nodes();
    let web = w.service(routed("web", &["a.test:80"]));
    let mut ports = Vec::new();
    for slot in [1, 2, 1, 1] {
        w.orchestrate(vec![w.create(web, slot, Some(2))]);
        let task = w.task(web, slot);
        ports.extend(w.state.tasks[&task].route_ports.values().copied());
        w.report(2, task, TaskState::Running);
        w.report(2, task, TaskState::Shutdown);
    }
    assert_eq!(ports, [61_000, 61_001, 61_000, 61_000]);
}

#[test]
fn the_refusal_of_a_hidden_stacks_name_asks_for_one_stack_and_names_none() {
    let mut w = World::three_nodes();
    w.apply(deploy("shop", routed("shop_web", &["a.test:80"]))).unwrap();
    let (bob, viewer) = (w.user("bob", &["deploy:blog"]), w.user("cy", &["deploy:blog", "view:*"]));
    let blog = || deploy("blog", routed("blog_web", &["a.test/blog:80"]));
    let said = refusal(w.by(bob, None, blog()));
    assert!(said.contains("use:STACK") && !said.contains("shop") && !said.contains('*'), "{said}");
    assert_eq!(lacking(w.by(viewer, None, blog())).as_deref(), Some("use:shop"));
}

#[test]
fn a_second_copy_of_a_project_is_first_advised_to_route_another_name() {
    for (level, advice) in [(Level(6), "; to take a share"), (Level::KNOWN, "; route another name")] {
        let mut w = World::at(level);
        w.apply(deploy("shop", routed("shop_web", &["a.test:80"]))).unwrap();
        let said = refusal(w.apply(deploy("staging", routed("staging_web", &["a.test:80"]))));
        assert!(said.contains(advice), "{said}");
    }
}
