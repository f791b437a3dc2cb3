//! What services share: networks, volumes, secrets and configs.

use std::{collections::BTreeMap, io, net::IpAddr};

use crate::{
    Diagnostic, Position, ReadFile, Spanned,
    diagnostic::error,
    read::{keys, words},
};

keys! {
    pub struct Network {
        pub name: Option<Spanned<String>>,
        /// Whether the network exists already, so that the stack neither creates nor removes it.
        pub external: bool,
        /// Default: overlay.
        pub driver: Option<Spanned<String>>,
        pub driver_opts: BTreeMap<String, Spanned<String>>,
        pub attachable: bool,
        pub internal: bool,
        pub enable_ipv6: Option<Spanned<bool>>,
        pub ipam: Ipam,
        pub policy: Option<Spanned<String>> as "x-shoal-policy",
        pub labels: BTreeMap<String, String>,
        /// Each is `NAME=ADDRESS`.
        pub hosts: Vec<String> as "x-shoal-hosts",
        /// The addresses that the file fixes on this network, in any profile.
        pub spared: Vec<IpAddr> as "x-shoal spared",
    }

    pub struct Ipam {
        pub config: Vec<Spanned<Pool>>,
    }

    pub struct Pool {
        pub subnet: Option<Spanned<String>>,
        pub ip_range: Option<Spanned<String>>,
        pub gateway: Option<Spanned<String>>,
        pub aux_addresses: BTreeMap<String, Spanned<String>>,
    }

    pub struct Volume {
        pub name: Option<Spanned<String>>,
        pub external: bool,
        /// Default: local.
        pub driver: Option<Spanned<String>>,
        pub driver_opts: BTreeMap<String, Spanned<String>>,
        pub labels: BTreeMap<String, String>,
    }

    /// A secret or a config. Its content is read only by [`Payload::read`], so that no project contains a secret.
    pub struct Payload {
        pub name: Option<Spanned<String>>,
        pub external: bool,
        pub file: Option<Spanned<String>>,
        /// The environment variable that has the content.
        pub environment: Option<Spanned<String>>,
        pub content: Option<Spanned<String>>,
        pub labels: BTreeMap<String, String>,
        /// If it is set, the content is a template.
        pub template_driver: Option<Spanned<TemplateDriver>>,
    }
}

words! {
    pub enum TemplateDriver { Go = "golang", }
}

impl Payload {
    /// Reads the content. `at` is the position at which the secret or config is declared.
    pub fn read(
        &self,
        at: &Position,
        environment: &BTreeMap<String, String>,
        read: &ReadFile<'_>,
    ) -> Result<Vec<u8>, Diagnostic> {
        match (&self.file, &self.environment, &self.content) {
            (Some(file), None, None) => read(file).map_err(|wrong: io::Error| {
                error(&file.at, format!("cannot read {}: {wrong}", file.value), "expected a file of this host")
            }),
            (None, Some(name), None) => match environment.get(&name.value) {
                Some(value) => Ok(value.clone().into_bytes()),
                None => Err(error(&name.at, format!("the variable {} is not set", name.value), "set it")),
            },
            (None, None, Some(content)) => Ok(content.value.clone().into_bytes()),
            _ => Err(error(
                at,
                "this needs exactly one source of content",
                "expected `file`, `environment` or `content`",
            )),
        }
    }
}

/// A network, volume, secret or config, whose name gets the stack's name as a prefix.
pub(crate) trait Object: PartialEq {
    fn name(&self) -> Option<&str>;
    fn is_external(&self) -> bool;
    fn labels(&mut self) -> &mut BTreeMap<String, String>;
}

macro_rules! objects {
    ($($type:ty),*) => {$(
        impl Object for $type {
            fn name(&self) -> Option<&str> {
                self.name.as_ref().map(|name| name.value.as_str())
            }

            fn is_external(&self) -> bool {
                self.external
            }

            fn labels(&mut self) -> &mut BTreeMap<String, String> {
                &mut self.labels
            }
        }
    )*};
}

objects!(Network, Volume, Payload);
