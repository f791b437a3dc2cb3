//! The networks, volumes, secrets and configs that the services of one stack refer to. All keep their full names.

use serde_json::{Value, json};
use shoal_common::{Invalid, Name};
use shoal_json::Object;
use std::collections::BTreeSet;

use crate::{
    Swarm,
    convert::{
        Field,
        Unit::{Labels, Same},
        converted, copy_fields, pairs, push, put, text,
    },
    lower_case, stack_of,
};

const MOUNT: &[Field] = &[
    ("Type", "type", Same),
    ("Source", "source", Same),
    ("Target", "target", Same),
    ("ReadOnly", "read_only", Same),
    ("BindOptions.Propagation", "bind.propagation", Same),
    ("BindOptions.CreateMountpoint", "bind.create_host_path", Same),
    ("VolumeOptions.NoCopy", "volume.nocopy", Same),
    ("VolumeOptions.Subpath", "volume.subpath", Same),
    ("TmpfsOptions.SizeBytes", "tmpfs.size", Same),
];

/// The reason why a service cannot run on Shoal at all.
pub(crate) struct LeftOut(pub(crate) String);

impl From<Invalid> for LeftOut {
    fn from(invalid: Invalid) -> Self {
        Self(invalid.to_string())
    }
}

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
    pub(crate) fn attach(&mut self, attachment: &Object, service: &Name, to: &mut Value) -> Result<(), LeftOut> {
        let target: String = attachment.get("Target")?;
        let network = self.swarm.networks.iter().find(|network| network["Id"] == target || network["Name"] == target);
        let network = network.ok_or_else(|| LeftOut(format!("Docker does not know its network {target:?}")))?;
        let name = text(network, "/Name");
        let definition = if self.owns(network) { definition(network)? } else { json!({"external": true}) };
        let key = self.declare("networks", name, definition);
        self.uses.networks.extend((network["Driver"] != "host").then(|| name.to_owned()));
        put(to, &["networks", &key], Value::Null);
        // A deploy adds the service's own name as an alias.
        let aliases = attachment.get::<Vec<String>>("Aliases")?.into_iter().filter(|alias| alias != service.as_str());
        aliases.for_each(|alias| push(to, &["networks", &key, "aliases"], alias.into()));
        Ok(())
    }

    pub(crate) fn mount(&mut self, mount: &Object) -> Result<Value, LeftOut> {
        let mut to = converted(mount, MOUNT)?;
        mount.ignore(&["Consistency"]);
        if let Some(mode) = mount.object("TmpfsOptions")?.optional::<u64>("Mode")?.filter(|mode| *mode != 0) {
            put(&mut to, &["tmpfs", "mode"], format!("0{mode:o}").into());
        }
        let name = text(&to, "/source").to_owned();
        match text(&to, "/type") {
            "bind" | "tmpfs" => {}
            "volume" => {
                let driver = mount.object("VolumeOptions")?.object("DriverConfig")?.text_or("Name", "local")?;
                if driver != "local" {
                    let why = format!("volume {name} needs the plugin {driver:?}, and Shoal has no volume plugins");
                    return Err(LeftOut(why));
                }
                let fields = [
                    ("VolumeOptions.Labels", "labels", Labels),
                    ("VolumeOptions.DriverConfig.Options", "driver_opts", Same),
                ];
                let definition = converted(mount, &fields)?;
                if !name.is_empty() {
                    to["source"] = self.declare("volumes", &name, definition).into();
                }
            }
            other => return Err(LeftOut(format!("Shoal has no mounts of type {other:?}"))),
        }
        Ok(to)
    }

    /// A stack file never has the content of a secret, so every secret is external.
    pub(crate) fn secret(&mut self, reference: &Object) -> Result<Value, Invalid> {
        let name: String = reference.get("SecretName")?;
        reference.ignore(&["SecretID"]);
        granted(reference, self.declare("secrets", &name, json!({"external": true})))
    }

    pub(crate) fn config(&mut self, reference: &Object) -> Result<Value, Invalid> {
        let (name, id): (String, String) = (reference.get("ConfigName")?, reference.get("ConfigID")?);
        let config = self.swarm.configs.iter().find(|config| config["ID"] == id).map(|config| &config["Spec"]);
        let mut definition = json!({"external": true});
        if let Some(config) = config.filter(|config| self.owns(config)) {
            definition = json!({"file": format!("configs/{name}")});
            let fields = [("Labels", "labels", Labels), ("Templating.Name", "template_driver", Same)];
            copy_fields(&Object::new(config), &mut definition, &fields)?;
        }
        self.uses.configs.insert(name.clone());
        granted(reference, self.declare("configs", &name, definition))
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

fn granted(reference: &Object, source: String) -> Result<Value, Invalid> {
    let mut to = json!({"source": source});
    copy_fields(
        reference,
        &mut to,
        &[("File.Name", "target", Same), ("File.UID", "uid", Same), ("File.GID", "gid", Same)],
    )?;
    if let Some(mode) = reference.object("File")?.optional::<u64>("Mode")? {
        to["mode"] = format!("0{mode:o}").into();
    }
    Ok(to)
}

/// Defines a network without its subnets, because Docker does not say whether the user or Docker chose them.
fn definition(network: &Value) -> Result<Value, Invalid> {
    let fields = [
        ("Driver", "driver", Same),
        ("Attachable", "attachable", Same),
        ("Internal", "internal", Same),
        ("EnableIPv6", "enable_ipv6", Same),
        ("Labels", "labels", Labels),
    ];
    let mut definition = converted(&Object::new(network), &fields)?;
    options(network).for_each(|(key, value)| put(&mut definition, &["driver_opts", key], value.into()));
    Ok(definition)
}

/// Returns the driver options that the user has set, without the one that Docker adds.
pub(crate) fn options(network: &Value) -> impl Iterator<Item = (&str, &str)> {
    pairs(&network["Options"]).filter(|(key, _)| *key != "com.docker.network.driver.overlay.vxlanid_list")
}
