use super::*;
use crate::container::inspected;
use serde_json::{Value, json};
use shoal_common::{NetworkId, WorkloadId};
use shoal_proto::convert::run_spec;

fn image() -> pb::InspectImageReply {
    let words = |text: &str| text.split(' ').map(str::to_owned).collect();
    let (entrypoint, cmd, env) = (words("/enter"), words("serve"), words("PATH=/bin"));
    pb::InspectImageReply { entrypoint, cmd, env, exposed_ports: words("81/tcp"), ..Default::default() }
}

/// The spec as the managers store it.
fn stored(mut body: Value) -> Result<pb::RunSpec, Invalid> {
    body["Image"] = json!("page");
    let spec = Creation::parse(body.to_string().as_bytes())?.complete(&image(), 7)?.spec;
    let spec = pb::RunSpec { name: "web".into(), ..spec };
    run_spec(spec, |_| Ok(NetworkId(1)), |_| Ok(WorkloadId(1))).map(Into::into)
}

fn shown(spec: pb::RunSpec) -> Value {
    let container = pb::Container {
        spec: Some(spec),
        endpoints: vec![pb::Endpoint { network: 1, ..Default::default() }],
        networks: vec![pb::Attached { name: "bridge".into(), subnets: Vec::new() }],
        ..Default::default()
    };
    json!(inspected(&container, None, None))
}

#[test]
fn what_was_sent_comes_back_and_gives_the_same_container_again() {
    let config = json!({
        "Cmd": ["sleep", "9"], "Entrypoint": ["/init"], "Env": ["A=1", "UNSET"], "Hostname": "box", "User": "7",
        "WorkingDir": "/srv", "Labels": { "a": "b" }, "Tty": true, "OpenStdin": true, "StdinOnce": true,
        "AttachStdin": true, "AttachStdout": true, "AttachStderr": false, "StopSignal": "SIGQUIT", "StopTimeout": 25,
        "Volumes": { "/anonymous": {}, "/data": {} }, "ExposedPorts": { "80/tcp": {}, "53/udp": {} },
    });
    let host = json!({
        "Binds": ["data:/data:rw", "/srv:/srv:ro,z"], "Tmpfs": { "/run": "size=3M" },
        "Mounts": [{ "Type": "volume", "Source": "more", "Target": "/more", "VolumeOptions": { "NoCopy": true } }],
        "PortBindings": { "80/tcp": [{ "HostIp": "127.0.0.1", "HostPort": "8000-8003" }] }, "NetworkMode": "default",
        "RestartPolicy": { "Name": "on-failure", "MaximumRetryCount": 3 }, "CapAdd": ["cap_net_admin"],
        "SecurityOpt": ["no-new-privileges:true"], "LogConfig": { "Type": "local", "Config": { "max-size": "1m" } },
        "Memory": 1 << 30, "MemorySwap": -1, "NanoCpus": 500_000_000, "PidsLimit": 50, "IpcMode": "private",
        "Ulimits": [{ "Name": "nofile", "Soft": 1024, "Hard": -1 }], "ExtraHosts": ["nas:fd00::1"], "Init": true,
        "Devices": [{ "PathOnHost": "/dev/fuse", "PathInContainer": "/dev/fuse", "CgroupPermissions": "rwm" }],
        "ConsoleSize": [24, 80], "Runtime": "runc", "ShmSize": 1 << 20, "Links": ["/db:/web/store"],
    });
    let mut body = config.clone();
    body["HostConfig"] = host.clone();
    let spec = stored(body).unwrap();
    let first = shown(spec);
    for (part, sent) in [("Config", config), ("HostConfig", host)] {
        sent.as_object().unwrap().iter().for_each(|(name, value)| assert_eq!(&first[part][name], value, "{name}"));
    }
    let mut copy = first["Config"].clone();
    copy["HostConfig"] = first["HostConfig"].clone();
    copy["NetworkingConfig"] = json!({ "EndpointsConfig": first["NetworkSettings"]["Networks"] });
    assert_eq!(shown(stored(copy).unwrap()), first);
}

#[test]
fn a_field_that_cannot_be_honoured_is_refused_by_its_name() {
    let host = |config: Value| json!({ "HostConfig": config });
    let endpoint = |settings: Value| json!({ "NetworkingConfig": { "EndpointsConfig": { "blue": settings } } });
    for (body, field) in [
        (json!({ "Domainname": "example" }), "Domainname"),
        (json!({ "Env": ["PATH"] }), "Env"),
        (json!({ "Entrypoint": [""] }), "Cmd"),
        (json!({ "Tty": "yes" }), "Tty"),
        (json!({ "NetworkDisabled": true, "MacAddress": "02:00:00:00:00:01" }), "NetworkingConfig.EndpointsConfig"),
        (host(json!({ "CpuQuota": 5 })), "HostConfig.CpuQuota"),
        (host(json!({ "OfTomorrow": { "A": 1 } })), "HostConfig.OfTomorrow.A"),
        (host(json!({ "Memory": -5 })), "HostConfig.Memory"),
        (host(json!({ "MemorySwappiness": 0 })), "HostConfig.MemorySwappiness"),
        (host(json!({ "MaskedPaths": [] })), "HostConfig.MaskedPaths"),
        (host(json!({ "Runtime": "nvidia" })), "HostConfig.Runtime"),
        (host(json!({ "PidMode": "container:db" })), "HostConfig.PidMode"),
        (host(json!({ "Binds": ["/a:/b:rx"] })), "HostConfig.Binds"),
        (host(json!({ "Mounts": [{ "Type": "image" }] })), "HostConfig.Mounts[0].Type"),
        (host(json!({ "PortBindings": { "80": [{ "HostPort": "x" }] } })), "HostConfig.PortBindings.80[0].HostPort"),
        (host(json!({ "AutoRemove": true, "RestartPolicy": { "Name": "always" } })), "HostConfig.RestartPolicy"),
        (endpoint(json!({ "DriverOpts": { "a": "b" } })), "NetworkingConfig.EndpointsConfig.blue.DriverOpts.a"),
    ] {
        assert_eq!(stored(body.clone()).map_err(|e| e.field), Err(field.to_owned()), "{body}");
    }
}

#[test]
fn zero_values_and_other_spellings_are_read_as_go_reads_them() {
    let zeros = json!({
        "cmd": "true", "Domainname": "", "OnBuild": null, "NetworkingConfig": { "EndpointsConfig": { "default": null } },
        "hostconfig": { "MemorySwappiness": -1, "OomKillDisable": false, "BlkioWeightDevice": [], "CpuQuota": 0 },
    });
    assert_eq!(stored(zeros), stored(json!({ "Cmd": ["true"] })));
    assert!(stored(json!({})).unwrap().container.unwrap().labels.is_empty());
}

#[test]
fn the_image_gives_its_command_and_its_ports() {
    let container = stored(json!({ "Entrypoint": [] })).unwrap().container.unwrap();
    assert_eq!((container.has_entrypoint, container.args), (true, image().cmd));
    let all =
        |mode| json!({ "ExposedPorts": { "80": {} }, "HostConfig": { "PublishAllPorts": true, "NetworkMode": mode } });
    let ports = |mode| Vec::from_iter(stored(all(mode)).unwrap().ports.iter().map(|port| port.container_port));
    assert_eq!((ports("bridge"), ports("host")), (vec![80, 81], vec![]));
}

#[test]
fn a_label_cannot_hide_what_a_container_has() {
    let mut spec = stored(json!({ "HostConfig": { "CapAdd": ["SYS_ADMIN"], "Binds": ["/:/host"] } })).unwrap();
    let forged = json!({ "CapAdd": ["CHOWN"], "Binds": ["/tmp:/host"], "NetworkMode": "none" }).to_string();
    spec.container.as_mut().unwrap().labels.insert(crate::container::client_config::LABEL.to_owned(), forged);
    let host = &shown(spec)["HostConfig"];
    assert_eq!(
        [&host["CapAdd"], &host["Binds"], &host["NetworkMode"]],
        [&json!(["SYS_ADMIN"]), &json!(["/:/host"]), &json!("bridge")]
    );
}
