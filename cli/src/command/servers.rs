//! `cluster create` and `node add`.

use shoal_client::{
    context::store::Store,
    servers::{self, Server, Settings},
};
use shoal_flags::args::{
    cluster::{Create, Servers},
    diagnosis::Doctor,
    node::Add,
};
use std::process::ExitCode;

use super::{certificates, cluster::warn_of_two_managers, doctor};
use crate::{
    connection::{ATTENDED, Choice, Connection},
    failure::{Exit, Failure},
    out,
};

pub(super) async fn create(daemon: &Connection, a: &Create) -> Result<ExitCode, Failure> {
    let (store, proxy) = (Store::of_user(), a.acme.change(&[], &[])?);
    // This refuses a name that no context can have.
    store.directory(&a.name)?;
    let settings = Settings::new(&a.pools.default_addr_pool, a.pools.default_addr_pool_mask_length, a.encrypted);
    let settings = settings.map_err(|why| Failure::usage(why.to_string()))?;
    let (all, subnet) = (examine(&a.servers).await?, a.servers.subnet);
    let (client, answer) = servers::create(&store, &a.name, all, subnet, &settings, proxy, ATTENDED).await?;
    store.set_current(&a.name)?;
    certificates::show_answer(answer);
    if daemon.choice().ok() != Some(Choice::Context(a.name.clone())) {
        out::note("warning: SHOAL_HOST and SHOAL_CONTEXT override the current context: unset them");
    }
    let verdict = doctor::run_with(&client, &Doctor { node: None, format: None }).await?;
    out::line(format!("Cluster {} is the current context. Run 'shoal up' beside a Compose file.", a.name))?;
    // Warnings must not stop a script that goes on to deploy.
    Ok(if verdict == ExitCode::from(Exit::Broken as u8) { verdict } else { ExitCode::SUCCESS })
}

pub(super) async fn add(daemon: &Connection, a: &Add) -> Result<(), Failure> {
    let client = &daemon.client().await?;
    // A caller without the right to add hosts is refused before a server is touched.
    let request = shoal_proto::pb::GetJoinTokenRequest {
        role: shoal_proto::pb::Role::from(a.role).into(),
        rotate: false,
        ttl_ms: None,
    };
    client.control().get_join_token(request).await?;
    servers::add(client, examine(&a.servers).await?, a.role, a.servers.subnet, ATTENDED).await?;
    daemon.learn_managers(client).await;
    warn_of_two_managers(client).await;
    doctor::run_with(client, &Doctor { node: None, format: None }).await.map(drop)
}

async fn examine(a: &Servers) -> Result<Vec<Server>, Failure> {
    let parse = |text: &String| servers::destination(text).map_err(|why| Failure::usage(format!("{text}: {why}")));
    Ok(servers::examine(a.hosts.iter().map(parse).collect::<Result<_, _>>()?, &a.package, ATTENDED).await?)
}

impl From<servers::Error> for Failure {
    fn from(error: servers::Error) -> Self {
        let exit = match error {
            servers::Error::Call(status) => return status.into(),
            servers::Error::Dial(error) => return error.into(),
            servers::Error::Store(error) => return error.into(),
            servers::Error::Package(..) => Exit::Usage,
            servers::Error::Unfit(ref all) if matches!(all[..], [servers::Error::OtherContext(_)]) => Exit::Conflict,
            servers::Error::OtherContext(_) => Exit::Conflict,
            servers::Error::Server(..)
            | servers::Error::Unreached(_)
            | servers::Error::Unfit(_)
            | servers::Error::Ssh(_) => Exit::General,
        };
        Self::new(exit, error.to_string())
    }
}
