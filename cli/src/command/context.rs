//! `context …`. Only `create` talks to a daemon.

use serde::Serialize;
use shoal_client::context::{
    self, Key,
    store::{DEFAULT, Store},
};
use shoal_common::{Invalid, Name, user::KeyKind};
use shoal_flags::args::{
    Listing,
    context::{Context, Create},
};
use shoal_rt::UserKey;
use std::future::ready;

use super::{each, inspect_each, show};
use crate::{
    connection::{self, ATTENDED, Choice, Connection},
    failure::{Exit, Failure},
    out,
};

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    name: String,
    current: bool,
    cluster: String,
    endpoints: Vec<String>,
    /// Why the context cannot be read, if it cannot.
    error: String,
}

pub(super) async fn run(daemon: &Connection, verb: &Context) -> Result<(), Failure> {
    let store = &Store::of_user();
    match verb {
        Context::Create(a) => create(store, a).await,
        Context::Use { name } => {
            store.set_current(name)?;
            if in_use(daemon).is_ok_and(|used| used != name.as_str()) {
                out::note("warning: SHOAL_HOST and SHOAL_CONTEXT override the current context: unset them");
            }
            out::line(name.as_str())
        }
        Context::Ls(listing) => ls(store, daemon, listing),
        Context::Show => out::line(in_use(daemon)?),
        Context::Inspect(a) => {
            let names = if a.names.is_empty() { vec![in_use(daemon)?] } else { a.names.clone() };
            let find = |name: String| ready(row(store, daemon, &name).map(|row| vec![row]));
            inspect_each(a.format.format.as_ref(), &names, find).await
        }
        Context::Rm(a) => each(&a.names, |name| ready(remove(store, &name, a.force).map(|()| name))).await,
    }
}

async fn create(store: &Store, a: &Create) -> Result<(), Failure> {
    let parse = |text: &String| text.parse().map_err(|why| Failure::usage(format!("endpoint: {why}")));
    let endpoints: Vec<_> = a.endpoints.iter().map(parse).collect::<Result<_, _>>()?;
    store.check_free(&a.name)?;
    let key = match &a.invitation {
        Some(text) => Key::accept(&store.directory(&a.name)?, &invitation(text)?, &endpoints, ATTENDED).await?,
        None => Key::token(connection::token_for(&endpoints)?),
    };
    store.create(&a.name, &context::Context::discover(endpoints, ATTENDED, &key).await?)?;
    out::line(a.name.as_str())
}

/// The invitation is a secret. It is parsed here, because clap would repeat it in its errors.
fn invitation(text: &str) -> Result<UserKey, Failure> {
    let key: UserKey = text.parse().map_err(|e: Invalid| e.at("invitation"))?;
    match key.kind {
        KeyKind::Invitation => Ok(key),
        kind => Err(Failure::usage(format!("expected an invitation, but this is a {kind}: put it into SHOAL_TOKEN"))),
    }
}

fn remove(store: &Store, name: &str, force: bool) -> Result<(), Failure> {
    let name: Name = name.parse()?;
    if !force && store.current()?.as_ref() == Some(&name) {
        return Err(Failure::new(
            Exit::Conflict,
            format!("context {name} is the current one: use another, or --force"),
        ));
    }
    Ok(store.remove(&name)?)
}

fn ls(store: &Store, daemon: &Connection, listing: &Listing) -> Result<(), Failure> {
    let mut names = std::iter::once(DEFAULT.to_owned()).chain(store.names()?.into_iter().map(String::from));
    if listing.quiet {
        return names.try_for_each(out::line);
    }
    let listed =
        |name: String| row(store, daemon, &name).unwrap_or_else(|e| Row { name, error: e.message, ..Row::default() });
    let rows: Vec<Row> = names.map(listed).collect();
    show::rows(listing.format.as_ref(), "NAME", &rows, || {
        let cells = rows.iter().map(|row| {
            let name = format!("{}{}", row.name, if row.current { " *" } else { "" });
            vec![name, row.cluster.clone(), row.endpoints.join(" "), row.error.clone()]
        });
        out::table(&["NAME", "CLUSTER", "ENDPOINTS", "ERROR"], cells.collect())
    })
}

/// As in Docker, `--host` and SHOAL_HOST count as the endpoint of `default`.
fn in_use(daemon: &Connection) -> Result<String, Failure> {
    Ok(match daemon.choice()? {
        Choice::Endpoint(_) => DEFAULT.to_owned(),
        Choice::Context(name) => name.into(),
    })
}

fn row(store: &Store, daemon: &Connection, name: &str) -> Result<Row, Failure> {
    let (cluster, endpoints) = match (name, daemon.choice()) {
        (DEFAULT, Ok(Choice::Endpoint(endpoint))) => (String::new(), vec![endpoint]),
        (DEFAULT, _) => (String::new(), vec![connection::local()]),
        _ => store.get(&name.parse()?).map(|context| (context.cluster, context.endpoints))?,
    };
    let (current, endpoints) = (in_use(daemon).is_ok_and(|used| used == name), endpoints.into_iter().map(String::from));
    Ok(Row { name: name.to_owned(), current, cluster, endpoints: endpoints.collect(), error: String::new() })
}
