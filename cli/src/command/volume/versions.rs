//! `volume versions`: the files that merges have set aside in a writable copy.

use serde::Serialize;
use shoal_client::{Client, nodes, volumes};
use shoal_docker::text::{ago, rfc3339, size};
use shoal_flags::args::volume::Versions;
use shoal_proto::pb::{self, FileVersionsAction};
use shoal_rt::clock::now;
use std::collections::BTreeMap;

use crate::{
    command::show,
    failure::{Exit, Failure},
    out,
};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row<'a> {
    path: &'a str,
    number: u64,
    time: String,
    bytes: u64,
    origin: &'a str,
}

pub(super) async fn run(client: &Client, a: &Versions) -> Result<(), Failure> {
    let (action, chosen) = match (&a.restore, &a.delete, a.delete_all) {
        (Some(chosen), ..) => (FileVersionsAction::Restore, chosen.as_str()),
        (_, Some(chosen), _) => (FileVersionsAction::Delete, chosen.as_str()),
        (.., true) => (FileVersionsAction::Delete, "."),
        (None, None, false) => (FileVersionsAction::Unspecified, a.path.as_deref().unwrap_or(".")),
    };
    let (path, number) = parse(chosen)?;
    let request = pb::FileVersionsRequest { volume: a.volume.clone(), path, number, action: action.into() };
    let pb::FileVersionsReply { versions, count } =
        client.containers(node(client, a).await?).file_versions(request).await?.into_inner();
    if count == 0 && action != FileVersionsAction::Unspecified && !a.delete_all {
        return Err(Failure::new(Exit::NotFound, format!("volume {} has no version of {chosen}", a.volume)));
    }
    let named = |it: &pb::AsideVersion| format!("{}@{}", it.path, it.number);
    match action {
        FileVersionsAction::Restore => versions.iter().try_for_each(|it| out::line(format!("{} restored", named(it)))),
        FileVersionsAction::Delete => versions.iter().try_for_each(|it| out::line(format!("{} deleted", named(it)))),
        FileVersionsAction::Unspecified if a.listing.quiet => versions.iter().map(named).try_for_each(out::line),
        FileVersionsAction::Unspecified => list(&versions, a),
    }?;
    if let more @ 1.. = count.saturating_sub(versions.len() as u64) {
        out::note(format!("{more} more are not shown"));
    }
    Ok(())
}

fn list(versions: &[pb::AsideVersion], a: &Versions) -> Result<(), Failure> {
    let origin = |it: &pb::AsideVersion| if it.is_of_task { "task" } else { "sent" };
    let rows = Vec::from_iter(versions.iter().map(|it| Row {
        path: &it.path,
        number: it.number,
        time: rfc3339(it.time_ms),
        bytes: it.bytes,
        origin: origin(it),
    }));
    let cells = |it: &pb::AsideVersion| {
        vec![it.path.clone(), it.number.to_string(), ago(it.time_ms, now().0), size(it.bytes), origin(it).to_owned()]
    };
    show::rows(a.listing.format.as_ref(), "PATH", &rows, || {
        out::table(&["PATH", "NUMBER", "SET ASIDE", "SIZE", "ORIGIN"], versions.iter().map(cells).collect())
    })
}

/// Reads `PATH[@NUMBER]`. The empty path is the whole copy, and the number 0 is any.
fn parse(chosen: &str) -> Result<(String, u64), Failure> {
    let numbered =
        chosen.rsplit_once('@').and_then(|(path, number)| Some((path, number.parse().ok().filter(|it| *it > 0)?)));
    let (path, number) = numbered.unwrap_or((chosen, 0));
    if path.is_empty() || path.starts_with('/') {
        return Err(Failure::usage(format!(
            "{chosen:?} is invalid: expected a path inside the mounted directory, or . for all"
        )));
    }
    Ok((Vec::from_iter(path.split('/').filter(|part| !matches!(*part, "" | "."))).join("/"), number))
}

async fn node(client: &Client, a: &Versions) -> Result<Option<u64>, Failure> {
    if let Some(named) = &a.node {
        return Ok(Some(nodes::one(client, named).await?.id.0));
    }
    let claims = volumes::claims(client, "").await.unwrap_or_default();
    let hosts =
        BTreeMap::from_iter(claims.iter().filter(|it| it.volume == a.volume).map(|it| (it.node, it.host.as_str())));
    if hosts.len() > 1 {
        let names = Vec::from_iter(hosts.into_values()).join(", ");
        return Err(Failure::usage(format!("{names} each have a volume {}: choose one with --node", a.volume)));
    }
    Ok(hosts.into_keys().next())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unset_variable_does_not_choose_all_versions() {
        for (text, path, number) in [("./a/b/@3", "a/b", 3), ("logo@2x.png", "logo@2x.png", 0), (".@2", "", 2)] {
            assert_eq!(parse(text).ok(), Some((path.to_owned(), number)));
        }
        assert!(["", "@3", "/code/a"].iter().all(|text| parse(text).is_err()));
    }
}
