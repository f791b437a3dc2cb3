use super::*;

fn service(stack: &str, name: &str, task: Value) -> Value {
    json!({"Spec": {"Name": format!("{stack}_{name}"), "Labels": {NAMESPACE: stack}, "TaskTemplate": task}})
}

#[test]
fn what_does_not_move_is_named_without_its_value() {
    let plugin = json!({"Type": "volume", "Source": "v", "VolumeOptions": {"DriverConfig": {"Name": "rexray"}}});
    let services = vec![
        service("a", "win", json!({"Placement": {"Platforms": [{"OS": "windows"}]}})),
        service("a", "ebs", json!({"ContainerSpec": {"Mounts": [plugin]}})),
        service(
            "a",
            "new",
            json!({"ContainerSpec": {"Image": "i", "Env": ["A=$b", "HOME"], "Later": {"Key": "canary"}}}),
        ),
        service("../a", "web", json!({})),
    ];
    let export = export(&Swarm { services, ..Swarm::default() });
    let expected = [
        "service a_win is left out: it needs Windows",
        "service a_ebs is left out: volume v needs the plugin \"rexray\", and Shoal has no volume plugins",
        "service a_new: TaskTemplate.ContainerSpec.Env does not move",
        "service a_new: TaskTemplate.ContainerSpec.Later.Key does not move",
        "service \"../a_web\" is left out: Shoal's names have only a-z, 0-9, - and _",
    ];
    assert_eq!(export.problems, expected);
    let file = json!({"services": {"new": {"image": "i", "environment": ["A=$$b"]}}});
    assert_eq!(export.stacks, BTreeMap::from([("a".parse().unwrap(), file)]));
}

#[test]
fn stacks_that_are_linked_by_networks_move_together_and_labels_stay_one_word() {
    let on =
        |networks: &[&str]| json!({"Networks": networks.iter().map(|id| json!({"Target": id})).collect::<Vec<_>>()});
    let network =
        |name| json!({"Id": name, "Name": name, "Driver": "overlay", "Scope": "swarm", "Labels": {"a": "$(b); c"}});
    let export = export(&Swarm {
        services: [("a", &["x"][..]), ("b", &["y"]), ("c", &["x", "y"]), ("d", &["z"])]
            .map(|(stack, nets)| service(stack, "web", on(nets)))
            .into(),
        networks: ["x", "y", "z"].map(network).into(),
        ..Swarm::default()
    });
    assert_eq!(export.advice.iter().map(|(_, lines)| lines.join("|")).collect::<Vec<_>>(), ["a, b, c"]);
    let line = export.setup.lines().find(|line| line.contains(" x ")).and_then(shlex::split).unwrap();
    assert_eq!(line[..8], ["shoal", "network", "create", "--driver", "overlay", "--label=a=$(b); c", "--", "x"]);
}
