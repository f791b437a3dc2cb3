//! `route …`, and the settings of proxies among the flags of `cluster`.

use clap::{Args, Subcommand};
use shoal_common::proxy::{AccountBinding, ProxySettings};
use shoal_proto::pb;
use std::{fs::File, io::stdin, path::PathBuf};

use super::{Lines, Listing};
use crate::{Usage, bounded::text_at_most};

#[derive(Debug, Subcommand)]
pub enum Route {
    /// List routes with their services, tasks and certificates
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Show the requests that the hosts' proxies have answered, as lines of JSON; --tail counts for each host
    Logs(Logs),
    /// Get a new key and a new certificate for names now, and wait for them
    Renew(Renew),
}

#[derive(Debug, Args)]
pub struct Renew {
    /// Do not wait for the certificates
    #[arg(short, long)]
    pub detach: bool,
    /// Replace a valid certificate even by one that browsers refuse, such as that of a staging CA
    #[arg(short, long)]
    pub force: bool,
    /// Routed names; a path after a name is ignored
    #[arg(required = true, value_name = "NAME")]
    pub names: Vec<String>,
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
    /// The key id for a CA that needs an external account binding. '' removes the binding
    #[arg(long, value_name = "ID")]
    pub acme_eab_kid: Option<String>,
    /// A file with the HMAC key of that binding, in Base64; - reads standard input
    #[arg(long, value_name = "FILE", requires = "acme_eab_kid")]
    pub acme_eab_key_file: Option<PathBuf>,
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
            acme_eab_kid: self.acme_eab_kid.clone(),
            acme_eab_key: self.binding_key()?,
            constraints: list(constraints),
            trusted: list(trusted),
            proxy_protocol: None,
        };
        change.applied_to(ProxySettings::default())?;
        Ok(Some(change).filter(|change| *change != pb::ProxyChange::default()))
    }

    fn binding_key(&self) -> Result<String, Usage> {
        let Some(path) = &self.acme_eab_key_file else {
            return match self.acme_eab_kid.as_deref() {
                None | Some("") => Ok(String::new()),
                Some(_) => Err(Usage::new("--acme-eab-kid needs --acme-eab-key-file")),
            };
        };
        let read = match path.as_os_str() == "-" {
            true => text_at_most(stdin(), AccountBinding::MAX_BYTES),
            false => File::open(path).and_then(|file| text_at_most(file, AccountBinding::MAX_BYTES)),
        };
        // The path is not shown, because a user may have given the key itself.
        read.map_err(|error| Usage::new(format!("acme-eab-key-file: cannot read the file: {error}")))
    }
}
