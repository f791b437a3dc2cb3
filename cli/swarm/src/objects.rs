//! The networks, volumes, secrets and configs that the services of one stack refer to. All keep their full names.

use serde_json::{Value, json};
use shoal_common::Name;
use std::collections::BTreeSet;

use crate::{
    Swarm,
    fields::{
        Field,
        Unit::{Labels, Same},
        carried, carry, items, pairs, push, put, take, text,
    },
    lower_case, stack_of,
};

const MOUNT: &[Field] = &[
    ("/Type", "type", Same),
    ("/Source", "source", Same),
    ("/Target", "target", Same),
    ("/ReadOnly", "read_only", Same),
    ("/BindOptions/Propagation", "bind.propagation", Same),
    ("/BindOptions/CreateMountpoint", "bind.create_host_path", Same),
    ("/VolumeOptions/NoCopy", "volume.nocopy", Same),
    ("/VolumeOptions/Subpath", "volume.subpath", Same),
    ("/TmpfsOptions/SizeBytes", "tmpfs.size", Same),
];

/// What a stack uses, by name.
#[derive(Debug, Default)]
pub(crate) struct Uses {
    pub(crate) networks: BTreeSet<String>,
    pub(crate) configs: BTreeSet<String>,
}

pub(crate) struct Objects<'a> {
    pub(crate) swarm: &'a Swarm,
    pub(crate) stack: &'a Name,
    /// The stack's Compose file.
    pub(crate) file: &'a mut Value,
    pub(crate) uses: &'a mut Uses,
}

impl Objects<'_> {
    pub(crate) fn attach(&mut self, attachment: &mut Value, service: &Name, to: &mut Value) -> Result<(), String> {
        let target = take(attachment, "/Target");
        let network = self.swarm.networks.iter().find(|network| network["Id"] == target || network["Name"] == target);
        let network = network.ok_or_else(|| format!("Docker does not know its network {target}"))?;
        let name = text(network, "/Name");
        let definition = if self.owns(network) { definition(network) } else { json!({"external": true}) };
        let key = self.declare("networks", name, definition);
        self.uses.networks.extend((network["Driver"] != "host").then(|| name.to_owned()));
        put(to, &["networks", &key], Value::Null);
        // A deploy adds this one.
        let aliases = items(attachment, "/Aliases").map(Value::take).filter(|alias| alias != service.as_str());
        aliases.for_each(|alias| push(to, &["networks", &key, "aliases"], alias));
        Ok(())
    }

    pub(crate) fn mount(&mut self, mount: &mut Value) -> Result<Value, String> {
        let mut to = carried(mount, MOUNT);
        take(mount, "/Consistency");
        if let Some(mode) = take(mount, "/TmpfsOptions/Mode").as_u64().filter(|mode| *mode != 0) {
            put(&mut to, &["tmpfs", "mode"], format!("0{mode:o}").into());
        }
        let name = text(&to, "/source").to_owned();
        match text(&to, "/type") {
            "bind" | "tmpfs" => {}
            "volume" => {
                let driver = take(mount, "/VolumeOptions/DriverConfig/Name");
                if !matches!(text(&driver, ""), "" | "local") {
                    return Err(format!("volume {name} needs the plugin {driver}, and Shoal has no volume plugins"));
                }
                let fields = [
                    ("/VolumeOptions/Labels", "labels", Labels),
                    ("/VolumeOptions/DriverConfig/Options", "driver_opts", Same),
                ];
                let definition = carried(mount, &fields);
                if !name.is_empty() {
                    to["source"] = self.declare("volumes", &name, definition).into();
                }
            }
            other => return Err(format!("Shoal has no mounts of type {other:?}")),
        }
        Ok(to)
    }

    /// A file never has the content of a secret.
    pub(crate) fn secret(&mut self, reference: &mut Value) -> Value {
        let name = take(reference, "/SecretName");
        take(reference, "/SecretID");
        granted(reference, self.declare("secrets", text(&name, ""), json!({"external": true})))
    }

    pub(crate) fn config(&mut self, reference: &mut Value) -> Value {
        let (name, id) = (take(reference, "/ConfigName"), take(reference, "/ConfigID"));
        let name = text(&name, "");
        let config = self.swarm.configs.iter().find(|config| config["ID"] == id).map(|config| &config["Spec"]);
        let definition = config.filter(|config| self.owns(config)).map_or(json!({"external": true}), |config| {
            let mut definition = json!({"file": format!("configs/{name}")});
            let fields = [("/Labels", "labels", Labels), ("/Templating/Name", "template_driver", Same)];
            carry(&mut config.clone(), &mut definition, &fields);
            definition
        });
        self.uses.configs.insert(name.to_owned());
        granted(reference, self.declare("configs", name, definition))
    }

    fn owns(&self, object: &Value) -> bool {
        stack_of(object).and_then(lower_case).as_ref() == Some(self.stack)
    }

    /// Adds the object to the file, and returns its key there: the short name, if no other object has that.
    fn declare(&mut self, section: &str, name: &str, mut definition: Value) -> String {
        let short = name.strip_prefix(&format!("{}_", self.stack)).unwrap_or(name);
        // The name of a volume may be a template.
        let mut key = short.replace(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c), "");
        while self.file.get(section).and_then(|all| all.get(&key)).is_some_and(|other| other["name"] != name) {
            key.push_str("-2");
        }
        definition["name"] = name.into();
        put(self.file, &[section, &key], definition);
        key
    }
}

fn granted(reference: &mut Value, source: String) -> Value {
    let mut to = json!({"source": source});
    carry(
        reference,
        &mut to,
        &[("/File/Name", "target", Same), ("/File/UID", "uid", Same), ("/File/GID", "gid", Same)],
    );
    if let Some(mode) = take(reference, "/File/Mode").as_u64() {
        to["mode"] = format!("0{mode:o}").into();
    }
    to
}

/// Without subnets: Docker does not tell those that a user has named from those that it has chosen.
fn definition(network: &Value) -> Value {
    let fields = [
        ("/Driver", "driver", Same),
        ("/Attachable", "attachable", Same),
        ("/Internal", "internal", Same),
        ("/EnableIPv6", "enable_ipv6", Same),
        ("/Labels", "labels", Labels),
    ];
    let mut definition = carried(&mut network.clone(), &fields);
    options(network).for_each(|(key, value)| put(&mut definition, &["driver_opts", key], value.into()));
    definition
}

/// Those that its user has set.
pub(crate) fn options(network: &Value) -> impl Iterator<Item = (&str, &str)> {
    pairs(&network["Options"]).filter(|(key, _)| *key != "com.docker.network.driver.overlay.vxlanid_list")
}
