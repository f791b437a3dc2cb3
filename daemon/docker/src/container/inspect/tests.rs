use super::*;
use serde_json::{Value, json};

fn inspected(c: &pb::Container, described: Option<&pb::Description>, running: Option<&pb::ContainerStats>) -> Value {
    json!(super::inspected(c, described, running))
}

fn web() -> pb::Container {
    let port = |host_port, container_port, host_port_last| pb::PortSpec {
        host_port,
        container_port,
        protocol: "tcp".into(),
        host_port_last,
        ..Default::default()
    };
    let container = pb::ContainerSpec {
        entrypoint: vec!["/bin/sh".into(), "-c".into()],
        has_entrypoint: true,
        args: vec!["serve".into()],
        ..Default::default()
    };
    let spec = pb::RunSpec {
        name: "web".into(),
        container: Some(container),
        stack: "own".into(),
        ports: vec![port(8000, 80, 0), port(0, 81, 0), port(7000, 80, 7003)],
        ..Default::default()
    };
    let subnet = pb::Subnet { subnet: "172.17.0.0/16".into(), gateway: "172.17.0.1".into(), ..Default::default() };
    pb::Container {
        id: 9,
        spec: Some(spec),
        status: Some(pb::RunStatus { phase: "running".into(), since_ms: 1_000, ..Default::default() }),
        endpoints: vec![pb::Endpoint {
            network: 2,
            v4: "172.17.0.2".into(),
            mac: "02:42:ac:11:00:02".into(),
            ..Default::default()
        }],
        networks: vec![pb::Attached { name: "bridge".into(), subnets: vec![subnet] }],
        ..Default::default()
    }
}

#[test]
fn inspect_has_fields_where_docker_has_them() {
    let shown = inspected(&web(), None, None);
    let settings = &shown["NetworkSettings"];
    assert_eq!((&settings["IPAddress"], &settings["Gateway"]), (&json!("172.17.0.2"), &json!("172.17.0.1")));
    let others = (&settings["MacAddress"], &settings["GlobalIPv6Address"]);
    assert_eq!(others, (&json!("02:42:ac:11:00:02"), &json!("")));
    assert_eq!(shown["State"]["StartedAt"], json!("1970-01-01T00:00:01.000Z"));
    assert_eq!((&shown["Path"], &shown["Args"]), (&json!("/bin/sh"), &json!(["-c", "serve"])));
    let wished = json!({
        "80/tcp": [{ "HostIp": "", "HostPort": "8000" }, { "HostIp": "", "HostPort": "7000-7003" }],
        "81/tcp": [{ "HostIp": "", "HostPort": "" }],
    });
    assert_eq!(shown["HostConfig"]["PortBindings"], wished);
}

#[test]
fn inspect_shows_what_only_the_host_knows() {
    let mut other = web();
    let container = other.spec.as_mut().and_then(|s| s.container.as_mut()).expect("there is one");
    (container.has_entrypoint, container.entrypoint) = (false, Vec::new());
    let image = pb::InspectImageReply {
        entrypoint: vec!["/entry".into()],
        cmd: vec!["default".into()],
        exposed_ports: vec!["80/tcp".into()],
        ..Default::default()
    };
    let described = pb::Description {
        container: 9,
        image: Some(image),
        oom_killed: true,
        started_at_ms: 2_000,
        ..Default::default()
    };
    let shown = inspected(&other, Some(&described), None);
    assert_eq!((&shown["Path"], &shown["Args"]), (&json!("/entry"), &json!(["serve"])));
    assert_eq!(shown["Config"]["ExposedPorts"], json!({ "80/tcp": {}, "81/tcp": {} }), "a published port is exposed");
    assert_eq!(shown["State"]["OOMKilled"], json!(true));
    assert_eq!(crate::container::row(&other, Some(&described), 0).command, "/entry serve");
    other.status = Some(pb::RunStatus { phase: "exited".into(), ..Default::default() });
    assert_eq!(inspected(&other, Some(&described), None)["State"]["StartedAt"], json!("1970-01-01T00:00:02.000Z"));
}

#[test]
fn the_source_of_a_volume_is_its_path_on_the_host() {
    let mut web = web();
    let mount = pb::Mount { r#type: "volume".into(), source: "data".into(), ..Default::default() };
    web.spec.get_or_insert_default().container.get_or_insert_default().mounts = vec![mount];
    let described = pb::Description { volume_paths: [("data".into(), "/v/data".into())].into(), ..Default::default() };
    let shown = &inspected(&web, Some(&described), None)["Mounts"][0];
    assert_eq!((&shown["Name"], &shown["Source"]), (&json!("data"), &json!("/v/data")));
}

#[test]
fn inspect_has_every_field_also_if_its_value_is_unknown() {
    let mut other = web();
    other.networks[0].name = "blue".into();
    other.status = Some(pb::RunStatus { phase: "exited".into(), ..Default::default() });
    let created = pb::RunStatus { phase: "created".into(), since_ms: 1_000, ..Default::default() };
    assert_eq!(
        inspected(&pb::Container { status: Some(created), ..web() }, None, None)["State"]["StartedAt"],
        json!(crate::text::NEVER)
    );
    let container = other.spec.as_mut().and_then(|s| s.container.as_mut()).expect("there is one");
    (container.has_entrypoint, container.entrypoint) = (false, Vec::new());
    let shown = inspected(&other, None, None);
    assert_eq!(shown["NetworkSettings"]["IPAddress"], json!(""), "that is the default bridge's");
    assert_eq!(shown["NetworkSettings"]["Networks"]["blue"]["IPAddress"], json!("172.17.0.2"));
    assert_eq!((&shown["State"]["Pid"], &shown["NetworkSettings"]["SandboxKey"]), (&json!(0), &json!("")));
    assert_eq!((&shown["Path"], &shown["Args"]), (&json!(""), &json!([])));
    let keys =
        |shown: &Value| [shown, &shown["State"]].map(|part| Vec::from_iter(part.as_object().unwrap().keys().cloned()));
    let (described, running) = (pb::Description::default(), pb::ContainerStats::default());
    assert_eq!(keys(&shown), keys(&inspected(&web(), Some(&described), Some(&running))));
}
