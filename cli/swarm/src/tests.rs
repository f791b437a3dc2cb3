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
fn braces_stay_text_where_swarm_expands_no_template() {
    let name = "{{.Service.Name}}";
    let spec = json!({"Image": "i", "Command": [name], "Args": ["-f", name], "Labels": {"l": name}, "Env": [format!("E={name}")]});
    let export =
        export(&Swarm { services: vec![service("a", "web", json!({"ContainerSpec": spec}))], ..Swarm::default() });
    let text = r#"{{"{{"}}.Service.Name}}"#;
    let expected = json!({"image": "i", "entrypoint": [text], "command": ["-f", text], "labels": {"l": text}, "environment": [format!("E={name}")]});
    assert_eq!(export.stacks[&"a".parse().unwrap()]["services"]["web"], expected);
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

#[test]
fn names_with_capitals_move_in_lower_case_and_replace_no_other_service() {
    let network =
        |name, labels| json!({"Id": name, "Name": name, "Driver": "overlay", "Scope": "swarm", "Labels": labels});
    let task = json!({"ContainerSpec": {"Image": "first"}, "Networks": [{"Target": "Shop_back"}, {"Target": "Proxy"}]});
    let export = export(&Swarm {
        services: vec![service("Shop", "Web", task), service("shop", "web", json!({}))],
        networks: vec![network("Shop_back", json!({NAMESPACE: "Shop"})), network("Proxy", json!({}))],
        ..Swarm::default()
    });
    let file = &export.stacks[&"shop".parse().unwrap()];
    assert_eq!(file["services"]["web"]["image"], "first");
    assert_eq!(file["networks"]["Shop_back"], json!({"name": "Shop_back", "driver": "overlay"}));
    let created: Vec<&str> = export.setup.lines().filter(|line| line.starts_with("shoal ")).collect();
    assert_eq!(created, ["shoal network create --driver overlay -- proxy || status=1"]);
    assert_eq!(export.advice[0].1, ["Shop_Web becomes shop_web. On its networks, it is still found as web"]);
    assert_eq!(export.problems, ["service shop_web is left out: another one becomes shop_web too"]);
}
