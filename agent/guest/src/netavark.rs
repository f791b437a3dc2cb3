//! Podman 5, which has no CNI: the plugins of its program netavark (plugin-API.md of containers/netavark).
//!
//! Podman starts a plugin with a verb as its first argument and JSON on standard input. [`Call::read`] turns them into a
//! [`Request`]. The answer goes to standard output: [`info`], [`Creation::answer`], [`success`], nothing, or [`failure`]
//! with an exit code other than 0.

mod answer;
mod creation;

use std::path::PathBuf;

use shoal_common::{Invalid, LinkName};

use crate::{
    Wish,
    addresses::Addresses,
    fields::{self, Fields},
    names::names,
    ports::ports,
};

pub use answer::{failure, info, success};
pub use creation::Creation;

/// One invocation of the plugin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// The network's option `socket`: where the host's daemon listens, if not at the usual place.
    pub socket: Option<PathBuf>,
    pub request: Request,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// `info`: answer with [`info`].
    Info,
    /// `create`: Podman creates a network that stands for one of Shoal's.
    Create(Creation),
    /// `setup`: connect the container, and answer with [`success`].
    Setup(Box<Wish>),
    /// `teardown`: disconnect the container. It succeeds without output, also if there is nothing to disconnect.
    Teardown { container: String, link: LinkName, netns: Option<String> },
    /// Succeed without output. The request was a `teardown` for a container that Shoal cannot have connected.
    Nothing,
}

impl Call {
    /// `arguments` are those after the program's name.
    pub fn read(arguments: &[String], stdin: &[u8]) -> Result<Self, Invalid> {
        let verb = arguments.first().map_or("info", String::as_str);
        if verb == "info" {
            return Ok(Self { socket: None, request: Request::Info });
        }
        let map = fields::parse(stdin)?;
        let input = Fields::root(&map);
        let netns = arguments.get(1).filter(|path| path.starts_with('/')).cloned();
        match verb {
            "create" => Ok(Self { socket: socket(&input)?, request: Request::Create(Creation::read(&input)?) }),
            "setup" => {
                let expected = "the absolute path of a network namespace, as the second argument";
                let netns = netns
                    .ok_or_else(|| Invalid::new("setup", arguments.get(1).map_or("", String::as_str), expected))?;
                let socket = socket(&input.object("network")?)?;
                Ok(Self { socket, request: Request::Setup(Box::new(wish(&input, netns)?)) })
            }
            "teardown" => {
                let container = input.required("container_id", CONTAINER)?.to_owned();
                let link = input.object("network_options").and_then(|options| link(&options));
                let request = link.map_or(Request::Nothing, |link| Request::Teardown { container, link, netns });
                Ok(Self { socket: input.object("network").and_then(|n| socket(&n)).unwrap_or_default(), request })
            }
            other => Err(Invalid::new("verb", other, "create, setup, teardown or info")),
        }
    }
}

const CONTAINER: &str = "the id of a container";

fn wish(input: &Fields<'_>, netns: String) -> Result<Wish, Invalid> {
    let options = input.object("network_options")?;
    let addresses = Addresses::read(&options.path("static_ips"), options.texts("static_ips")?)?;
    let wish = Wish {
        network: network(&input.object("network")?)?,
        container: input.required("container_id", CONTAINER)?.to_owned(),
        link: link(&options)?,
        netns,
        names: names(input.text("container_name")?.into_iter().chain(options.texts("aliases")?)),
        v4: addresses.v4,
        v6: addresses.v6,
        mac: options.mac("static_mac")?,
        ports: ports(input, "port_mappings")?,
        only_addresses: false,
        after: None,
        is_only_try: false,
    };
    options.refuse_unread(&[])?;
    input.refuse_unread(&["container_hostname", "dns_servers"]).map(|()| wish)
}

fn link(options: &Fields<'_>) -> Result<LinkName, Invalid> {
    let name = options.text("interface_name")?.unwrap_or_default();
    name.parse().map_err(|invalid: Invalid| invalid.at(options.path("interface_name")))
}

/// Shoal's network: the option `network`, or else Podman's name.
fn network(network: &Fields<'_>) -> Result<String, Invalid> {
    match network.object("options")?.text("network")? {
        Some(name) => Ok(name.to_owned()),
        None => Ok(network.required("name", "the name of one of Shoal's networks")?.to_owned()),
    }
}

fn socket(network: &Fields<'_>) -> Result<Option<PathBuf>, Invalid> {
    Ok(network.object("options")?.text("socket")?.map(PathBuf::from))
}
