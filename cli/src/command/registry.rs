//! `registry …`. The managers keep the settings, and give them to hosts that pull an image.

use shoal_client::{Client, logins::registry_name as name, request_id};
use shoal_common::registry::RegistrySettings;
use shoal_flags::args::registry::{Registry, Set};
use shoal_proto::pb;
use std::{fs::File, io::Read as _, path::Path};

use super::{each, show};
use crate::{failure::Failure, out, table::registry::Row};

pub(super) async fn run(client: &Client, verb: &Registry) -> Result<(), Failure> {
    match verb {
        Registry::Set(a) => {
            let name = name(&a.registry).to_owned();
            let settings = Some(settings(a)?);
            let request = pb::SetRegistryRequest { name: name.clone(), settings, request_id: request_id() };
            client.control().set_registry(request).await?;
            out::line(name)
        }
        Registry::Grant(a) | Registry::Revoke(a) => {
            let request = pb::GrantLoginRequest {
                repositories: a.repositories.to_string(),
                stacks: a.stacks.iter().map(ToString::to_string).collect(),
                revoke: matches!(verb, Registry::Revoke(_)),
                request_id: request_id(),
            };
            client.control().grant_login(request).await?;
            out::line(a.repositories.to_string())
        }
        Registry::Ls(listing) => {
            let registries = client.control().list_registries(pb::ListRegistriesRequest {}).await?.into_inner();
            let rows: Vec<Row> = registries.registries.into_iter().map(Row::from).collect();
            if listing.quiet {
                return rows.iter().try_for_each(|row| out::line(&row.name));
            }
            show::rows(listing.format.as_ref(), "NAME", &rows, || {
                let cells = rows.iter().map(|row| {
                    let has = [row.http, row.ca, row.client_certificate, row.login];
                    let has = has.map(|has| if has { "yes" } else { "no" }.to_owned());
                    [&[row.name.clone()][..], &has, &[row.mirrors.join(", "), row.grants.join(", ")]].concat()
                });
                out::table(&["NAME", "HTTP", "CA", "CLIENT CERTIFICATE", "LOGIN", "MIRRORS", "GRANTS"], cells.collect())
            })
        }
        Registry::Rm(a) => {
            each(&a.registries, |typed| async move {
                let request = pb::RemoveRegistryRequest { name: name(&typed).to_owned(), request_id: request_id() };
                client.control().remove_registry(request).await?;
                Ok(typed)
            })
            .await
        }
    }
}

fn settings(a: &Set) -> Result<pb::RegistrySettings, Failure> {
    if a.registry.starts_with("http://") && !a.http {
        return Err(Failure::usage(format!("{}: add --http if hosts are to use plain HTTP", a.registry)));
    }
    let address = a.registry.split_once("://").map_or(a.registry.as_str(), |(_, rest)| rest);
    if address.trim_end_matches('/').contains('/') {
        let whole = name(&a.registry);
        return Err(Failure::usage(format!("{}: settings apply to a whole registry, such as {whole}", a.registry)));
    }
    let [ca, cert, key] = [&a.ca, &a.cert, &a.key].map(|file| file.as_deref().map_or(Ok(String::new()), pem));
    let settings = pb::RegistrySettings { http: a.http, ca: ca?, cert: cert?, key: key?, mirrors: a.mirror.clone() };
    #[cfg_attr(not(feature = "host"), expect(unused_variables, reason = "only a host's code parses certificates"))]
    let checked =
        RegistrySettings::try_from(settings.clone()).map_err(|invalid| Failure::usage(invalid.to_string()))?;
    #[cfg(feature = "host")]
    shoal_image::check_settings(&checked).map_err(|error| Failure::usage(shoal_common::chain(&error)))?;
    Ok(settings)
}

fn pem(file: &Path) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    let read =
        File::open(file).and_then(|f| f.take(RegistrySettings::PEM_MAX_BYTES as u64 + 1).read_to_end(&mut bytes));
    read.map_err(|error| Failure::usage(format!("cannot read {}: {error}", file.display())))?;
    match String::from_utf8(bytes) {
        Ok(text) if text.len() <= RegistrySettings::PEM_MAX_BYTES && text.contains("-----BEGIN ") => Ok(text),
        Ok(_) | Err(_) => Err(Failure::usage(format!("{} is not a PEM file of at most 256 KiB", file.display()))),
    }
}
