//! What a runtime asks for.

use std::{collections::BTreeSet, path::PathBuf};

use serde_json::Value;
use shoal_common::{Invalid, LinkName};

use super::{
    Code, Environment, Failure, Previous, Version, check, environment::bad, ipam, network::network, wish::wish,
};
use crate::{
    Wish,
    fields::{self, Fields},
};

/// One invocation of the plugin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// The version of the answer, also if the request failed.
    pub version: Version,
    /// The configuration's key `socket`: where the host's daemon listens, if not at the usual place.
    pub socket: Option<PathBuf>,
    pub request: Result<Request, Failure>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// ADD: connect the container, and answer with [`success`](super::success()).
    Add(Box<Wish>),
    /// DEL: disconnect the container. It succeeds without output, also if there is nothing to disconnect.
    Del {
        container: String,
        link: LinkName,
        /// The path of the container's network namespace, which may no longer exist.
        netns: Option<String>,
    },
    /// CHECK: fail if the container is not connected as it was. No output otherwise.
    Check { container: String, link: LinkName, netns: String, previous: Previous },
    /// GC: disconnect the containers that are on this network and not in this list. No output.
    ///
    /// Each runtime lists only its own containers. So a container that is missing here may still run.
    Collect { network: String, valid: BTreeSet<(String, LinkName)> },
    /// STATUS: fail if an ADD on this network would fail now. No output otherwise.
    Status { network: String },
    /// VERSION: answer with [`versions`](super::versions). Podman asks this at almost every command.
    Version,
    /// Succeed without output. The request was a DEL for a container that Shoal cannot have connected, or a GC without a list.
    Nothing,
    /// A person started the plugin in a shell: print [`about`](super::about) to standard error.
    About,
}

impl Call {
    pub fn read(environment: &Environment, stdin: &[u8]) -> Self {
        let (map, unreadable) = match fields::parse(stdin) {
            Ok(map) => (map, None),
            Err(invalid) => (serde_json::Map::new(), Some(Failure::new(Code::Decode, invalid))),
        };
        let config = Fields::root(&map);
        Self {
            version: version(&config).unwrap_or(Version::LATEST),
            socket: socket(&config).unwrap_or_default(),
            request: request(environment, unreadable.map_or(Ok(&config), Err)),
        }
    }
}

fn request(environment: &Environment, config: Result<&Fields<'_>, Failure>) -> Result<Request, Failure> {
    match environment.command.as_deref() {
        None => Ok(Request::About),
        Some("VERSION") => Ok(Request::Version),
        Some("DEL") => config.and_then(|_| del(environment)),
        Some("ADD") => Ok(Request::Add(Box::new(wish(environment, valid(config?, Version::V0_1_0)?)?))),
        Some("CHECK") => {
            let config = valid(config?, Version::V0_4_0)?;
            let (container, link, netns) = (environment.container()?, environment.link()?, environment.netns()?);
            let mut previous = check::previous(config, &link)?;
            if ipam::is_meant(config)? {
                // Another plugin created the link, so its MAC address is not ours to check.
                previous.mac = None;
            }
            Ok(Request::Check { container, link, netns, previous })
        }
        Some("GC") => collect(valid(config?, Version::V1_1_0)?),
        Some("STATUS") => Ok(Request::Status { network: network(valid(config?, Version::V1_1_0)?)? }),
        Some(other) => Err(bad("CNI_COMMAND", other, "ADD, DEL, CHECK, GC, STATUS or VERSION")),
    }
}

/// Parses DEL from the environment alone. After an upgrade or an edit, the configuration may no longer be valid.
fn del(environment: &Environment) -> Result<Request, Failure> {
    let container = match environment.container() {
        Ok(container) => container,
        Err(_) if environment.container.is_some() => return Ok(Request::Nothing),
        Err(missing) => return Err(missing),
    };
    let netns = environment.netns().ok();
    Ok(environment.link().map_or(Request::Nothing, |link| Request::Del { container, link, netns }))
}

fn collect(config: &Fields<'_>) -> Result<Request, Failure> {
    let network = network(config)?;
    // libcni 1.1 used the second key. It writes an empty list as null.
    let keys = ["cni.dev/valid-attachments", "cni.dev/attachments"];
    let Some(key) = keys.into_iter().find(|key| config.raw(key).is_some()) else { return Ok(Request::Nothing) };
    let mut valid = BTreeSet::new();
    for item in config.objects(key)? {
        let container = item.required("containerID", "a container's id")?;
        // Skip an invalid link name: ADD refuses it, so no container on Shoal's networks has it.
        if let Ok(link) = item.required("ifname", "the name of a link")?.parse() {
            valid.insert((container.to_owned(), link));
        }
    }
    Ok(Request::Collect { network, valid })
}

/// Checks that the configuration is that of one plugin, and that its version is not older than the command.
fn valid<'a, 'b>(config: &'a Fields<'b>, since: Version) -> Result<&'a Fields<'b>, Failure> {
    let version = version(config).map_err(|invalid| Failure::new(Code::IncompatibleVersion, invalid))?;
    if version < since {
        let expected = format!("{since} or later, because CNI has this command since then");
        return Err(Failure::new(Code::IncompatibleVersion, Invalid::new("cniVersion", version, expected)));
    }
    if config.get("plugins").is_some_and(Value::is_array) {
        let expected =
            "nothing: this is a list of plugins (.conflist), and each plugin is to get its own element of it";
        return Err(config.invalid("plugins", expected).into());
    }
    socket(config)?;
    Ok(config)
}

/// The configuration's version. Mesos sends none, and then expects an answer of 0.1.0.
fn version(config: &Fields<'_>) -> Result<Version, Invalid> {
    config.text("cniVersion")?.map_or(Ok(Version::V0_1_0), str::parse)
}

fn socket(config: &Fields<'_>) -> Result<Option<PathBuf>, Invalid> {
    let ipam = config.object("ipam")?;
    Ok(config.text("socket")?.or(ipam.text("socket")?).map(PathBuf::from))
}
