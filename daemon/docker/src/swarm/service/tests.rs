use serde_json::json;
use shoal_common::service::ServiceSpec;

use super::*;
use crate::swarm::network::Networks;

fn shown_spec(spec: &pb::ServiceSpec) -> Value {
    let service = pb::Service { spec: Some(spec.clone()), ..Default::default() };
    shown(&service, &Networks::default(), None, false).spec
}

fn create(sent: &Value) -> Result<pb::ServiceSpec, Invalid> {
    parse_create(sent.to_string().as_bytes(), "web")
}

fn unspelled(mut spec: pb::ServiceSpec) -> pb::ServiceSpec {
    spec.labels.remove(spelling::LABEL);
    spec
}

/// Whether `whole` has every value of `part`.
fn has(whole: &Value, part: &Value) -> bool {
    match part {
        Value::Object(members) => whole.is_object() && members.iter().all(|(key, part)| has(&whole[key], part)),
        Value::Array(items) => {
            whole.as_array().map(Vec::len) == Some(items.len()) && (0..items.len()).all(|n| has(&whole[n], &part[n]))
        }
        _ => whole == part,
    }
}

/// Each value has a spelling that is not Shoal's, if it can have one.
fn unusual() -> Value {
    json!({
        "Name": "web",
        "Labels": { "a": "" },
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": "web:latest", "Command": ["sh"], "Args": ["-c", ""], "Env": ["A=b=c"], "Init": false,
                "OpenStdin": true, "StopGracePeriod": 5, "CapabilityAdd": ["CAP_NET_ADMIN"], "Hosts": ["10.0.0.1 a b"],
                "Secrets": [{ "SecretName": "key", "File": { "Name": "key.pem", "UID": "1", "GID": "2", "Mode": 256 } }],
                "Mounts": [
                    { "Type": "volume", "Source": "data", "Target": "/a", "VolumeOptions": { "DriverConfig": { "Name": "local" } } },
                    { "Type": "bind", "Source": "/b", "Target": "/b", "BindOptions": { "Propagation": "private" } },
                    { "Type": "volume", "Target": "/c" },
                    { "Type": "tmpfs", "Target": "/d", "TmpfsOptions": { "SizeBytes": 4096, "Options": [["exec"]] } },
                ],
                "Privileges": { "NoNewPrivileges": true, "Seccomp": { "Mode": "default" }, "AppArmor": { "Mode": "disabled" } },
                "Ulimits": [{ "Name": "nofile", "Soft": 64, "Hard": -1 }], "DNSConfig": {},
            },
            "LogDriver": { "Name": "local", "Options": { "max-size": "10m" } },
            "Placement": { "Constraints": ["node.role == manager", "node.id != da00000000020000000000000"] },
            "Resources": { "Reservations": { "GenericResources": [{ "DiscreteResourceSpec": { "Kind": "gpu", "Value": 1 } }] } },
            "Networks": [{ "Target": crate::id::long("net-4"), "Aliases": ["WWW"] }],
            "ForceUpdate": 3,
        },
        "UpdateConfig": { "Parallelism": 0, "MaxFailureRatio": 0.3 },
        "EndpointSpec": { "Ports": [{ "Name": "http", "TargetPort": 80 }] },
    })
}

#[test]
fn what_was_sent_comes_back_and_changes_nothing_when_it_is_sent_again() {
    let spec = create(&unusual()).unwrap();
    let shown = shown_spec(&spec);
    assert!(has(&shown, &unusual()), "{shown:#}");
    assert_eq!((shown.get("RollbackConfig"), shown["TaskTemplate"].get("RestartPolicy")), (None, None));
    assert_eq!(spec.placement.as_ref().unwrap().constraints, ["node.role==manager", "node.id!=node-2"]);
    assert_eq!(parse_update(unusual().to_string().as_bytes(), &spec, LATEST_MINOR), Ok(spec.clone()));
    assert_eq!(parse_update(shown.to_string().as_bytes(), &spec, LATEST_MINOR).map(unspelled), Ok(unspelled(spec)));
}

#[test]
fn a_spelling_that_means_something_else_is_ignored() {
    let mut spec = create(&unusual()).unwrap();
    spec.rollback.as_mut().unwrap().parallelism = Some(7);
    assert_eq!(shown_spec(&spec), plain(&spec));
    // The next client that writes back what it has read would add the mount.
    let mount = json!({ "Mounts": [{ "Type": "bind", "Source": "/", "Target": "/host" }] });
    for patch in [json!({ "TaskTemplate": { "ContainerSpec": mount } }), json!({ "Mode": 0, "X": 0 }), json!(0)] {
        spec.labels.insert(spelling::LABEL.into(), patch.to_string());
        assert_eq!(shown_spec(&spec), plain(&spec));
    }
}

#[test]
fn an_update_keeps_what_its_client_cannot_express() {
    let sent = json!({
        "TaskTemplate": { "ContainerSpec": {
            "Image": "web", "OomScoreAdj": 5, "CapabilityAdd": ["NET_ADMIN"],
            "Secrets": [{ "SecretName": "key", "File": {} }], "Configs": [{ "ConfigName": "motd", "File": {} }],
            "Mounts": [
                { "Type": "volume", "Source": "data", "Target": "/a", "VolumeOptions": { "Subpath": "db" } },
                { "Type": "bind", "Source": "/srv", "Target": "/b" },
            ],
        } },
        "Mode": { "ReplicatedJob": { "TotalCompletions": 3, "MaxConcurrent": 3 } },
        "EndpointSpec": { "Ports": [{ "TargetPort": 80, "PublishedPort": 8080 }] },
    });
    let mut own = unspelled(create(&sent).unwrap());
    let container = own.container.as_mut().unwrap();
    (container.privileged, container.has_entrypoint, container.shm_bytes) = (true, true, 1 << 30);
    (container.apparmor, container.mounts[0].anywhere) = ("mine".into(), true);
    (container.files[0].version, container.files[0].on_change) = (2, "SIGHUP".into());
    container.files.reverse();
    container.mounts[1].bind_data = "shared".into();
    container.ports.push(pb::NamedPort { name: "admin".into(), port: 81, protocol: "tcp".into() });
    let sidecar = Some(pb::ContainerSpec { image: "log".into(), ..Default::default() });
    own.sidecars.push(pb::Sidecar { name: "log".into(), container: sidecar, ..Default::default() });
    (own.job.as_mut().unwrap().schedule, own.publish[0].host_ip) = ("0 3 * * *".into(), "127.0.0.1".into());
    own.placement.as_mut().unwrap().rebalances = true;
    own.placement.as_mut().unwrap().replace_after = "never".into();
    let update = own.update.as_mut().unwrap();
    (update.timeout_ms, update.monitor_ms) = (Some(1), Some(0));
    let own = pb::ServiceSpec::from(ServiceSpec::<String>::try_from(own).unwrap());

    // Python's client sends back all fields, and an old one in Go only those that it knows.
    let mut old = sent;
    old["TaskTemplate"]["ContainerSpec"]["Image"] = "web:latest".into();
    old["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["VolumeOptions"].take();
    old["TaskTemplate"]["ContainerSpec"]
        .as_object_mut()
        .unwrap()
        .retain(|key, _| !key.starts_with(['O']) && key != "CapabilityAdd");
    for (sent, minor) in [(shown_spec(&own), LATEST_MINOR), (old, 40)] {
        assert_eq!(parse_update(sent.to_string().as_bytes(), &own, minor).map(unspelled), Ok(own.clone()));
    }
    let mut edited = shown_spec(&own);
    assert_eq!(edited["TaskTemplate"]["Placement"]["ReplaceAfter"], "never");
    assert_eq!(edited["TaskTemplate"]["ContainerSpec"]["Mounts"][1]["BindOptions"]["Data"], "shared");
    edited["TaskTemplate"]["ContainerSpec"]["ShmSize"] = 1.into();
    let refused = parse_update(edited.to_string().as_bytes(), &own, LATEST_MINOR).unwrap_err();
    assert_eq!(refused.field, "TaskTemplate.ContainerSpec.ShmSize");
}

#[test]
fn what_shoal_cannot_do_is_refused_by_name() {
    for (field, value) in [
        ("TaskTemplate.Runtime", json!("plugin")),
        ("TaskTemplate.LogDriver", json!({ "Name": "gelf" })),
        ("TaskTemplate.Resources.MemorySwappiness", json!(0)),
        ("TaskTemplate.ContainerSpec.Isolation", json!("hyperv")),
        ("TaskTemplate.ContainerSpec.Privileges.CredentialSpec.File", json!("spec.json")),
        ("TaskTemplate.ContainerSpec.Privileges.SELinuxContext.Level", json!("s0")),
        ("TaskTemplate.ContainerSpec.Privileges.Seccomp.Mode", json!("custom")),
        ("TaskTemplate.ContainerSpec.Image", json!("")),
        ("TaskTemplate.ContainerSpec.OfNextYear", json!(true)),
        ("Mode.Replicated.Replicas", json!(-1)),
    ] {
        let mut sent = unusual();
        *field.split('.').fold(&mut sent, |object, key| &mut object[key]) = value;
        assert_eq!(create(&sent).unwrap_err().field, field);
    }
    let beside =
        json!({ "TaskTemplate": { "ContainerSpec": { "Image": "a" } }, "Networks": [{ "DriverOpts": { "a": "b" } }] });
    assert_eq!(create(&beside).unwrap_err().field, "Networks[0].DriverOpts.a");
}

#[test]
fn a_service_of_a_stack_has_the_image_as_its_file_names_it_and_no_spelling() {
    let digest = format!("@sha256:{}", "0".repeat(64));
    let container = json!({ "Image": format!("web:latest{digest}") });
    let spec =
        create(&json!({ "Labels": { STACK_IMAGE_LABEL: "web" }, "TaskTemplate": { "ContainerSpec": container } }));
    let spec = spec.unwrap();
    assert_eq!((spec.container.unwrap().image, spec.labels.len()), (format!("web{digest}"), 1));
}

#[test]
fn an_update_keeps_rules_whether_or_not_its_client_sends_them_back() {
    let basic = create(&json!({ "TaskTemplate": { "ContainerSpec": { "Image": "web" } } })).unwrap();
    let (allow_from, allow_to) = (vec!["web:5432".to_owned()], vec!["192.0.2.0/24".to_owned()]);
    let present = unspelled(pb::ServiceSpec {
        allow_from,
        allow_to,
        resolve_early: true,
        routes: vec!["a.test:80".to_owned()],
        ..basic
    });
    let update = |sent: &Value| parse_update(sent.to_string().as_bytes(), &present, LATEST_MINOR).map(unspelled);
    let mut sent = shown_spec(&present);
    assert_eq!((&sent["AllowFrom"], update(&sent)), (&json!(["web:5432"]), Ok(present.clone())));
    sent["AllowFrom"][0] = "other".into();
    assert!(update(&sent).is_err());
    sent.as_object_mut()
        .unwrap()
        .retain(|key, _| !["AllowFrom", "AllowTo", "ResolveEarly", "Routes"].contains(&key.as_str()));
    assert_eq!(update(&sent), Ok(present.clone()));
}
