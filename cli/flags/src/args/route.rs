//! `route …`, and the settings of proxies among the flags of `cluster`.

use clap::{Args, Subcommand};
use shoal_common::proxy::ProxySettings;
use shoal_proto::pb;
use std::{fs::File, path::PathBuf};

use super::{Lines, Listing};
use crate::{Usage, bounded::text_at_most};

#[derive(Debug, Subcommand)]
pub enum Route {
    /// List routes with their services, tasks and certificates
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Show the requests that the hosts' proxies have answered, as lines of JSON; --tail counts for each host
    Logs(Logs),
}

#[derive(Debug, Args)]
pub struct Logs {
    #[command(flatten)]
    pub lines: Lines,
    /// A service, or a name with all routes below it (default: all routes)
    #[arg(value_name = "SERVICE|HOST[/PATH]")]
    pub route: Option<String>,
}

#[derive(Debug, Default, Args)]
pub struct Acme {
    /// Get the certificates of routes from Let's Encrypt with this contact address, and agree to its terms. '' ends that
    #[arg(long, value_name = "ADDRESS")]
    pub acme_email: Option<String>,
    /// Get them from the ACME CA with this directory instead. '' ends that
    #[arg(long, value_name = "URL")]
    pub acme_directory: Option<String>,
    /// A PEM file with certificates to trust for that directory, beside those of the system. '' removes them
    #[arg(long, value_name = "FILE", value_parser = |text: &str| Ok::<_, String>(PathBuf::from(text)))]
    pub acme_ca: Option<PathBuf>,
}

impl Acme {
    /// The change that these flags and the two lists ask for, if any. An empty entry of a list stands for none.
    pub fn change(&self, constraints: &[String], trusted: &[String]) -> Result<Option<pb::ProxyChange>, Usage> {
        let read = |path: &PathBuf| match path.as_os_str().is_empty() {
            true => Ok(String::new()),
            false => File::open(path)
                .and_then(|file| text_at_most(file, ProxySettings::CA_MAX_BYTES))
                .map_err(|error| Usage::new(format!("acme-ca: cannot read {}: {error}", path.display()))),
        };
        let list = |all: &[String]| {
            (!all.is_empty()).then(|| pb::TextList { texts: all.iter().filter(|it| !it.is_empty()).cloned().collect() })
        };
        let change = pb::ProxyChange {
            acme_email: self.acme_email.clone(),
            acme_directory: self.acme_directory.clone(),
            acme_ca: self.acme_ca.as_ref().map(read).transpose()?,
            constraints: list(constraints),
            trusted: list(trusted),
            proxy_protocol: None,
        };
        change.applied_to(ProxySettings::default())?;
        Ok(Some(change).filter(|change| *change != pb::ProxyChange::default()))
    }
}
