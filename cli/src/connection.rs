//! Which daemon a command talks to, and its one connection to it.

use shoal_client::{
    Client, DEFAULT_SOCKET,
    context::{
        self, Context, Key,
        store::{DEFAULT, Store},
    },
    endpoint::{self, Attendance, Endpoint},
};
use shoal_common::{Invalid, Name};
use shoal_rt::UserKey;
use std::{env, time::Duration};
use tokio::sync::OnceCell;

use crate::{
    args::{self, Destination},
    failure::{Exit, Failure},
    out,
};

/// How often a context asks its cluster for the managers.
const LEARN_EVERY: Duration = Duration::from_secs(600);

/// Shows ssh's messages to the user.
pub(crate) const ATTENDED: Attendance = Attendance::Attended(|line| out::note(line));

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Choice {
    Endpoint(Endpoint),
    Context(Name),
}

impl Choice {
    /// The flags come first, then SHOAL_HOST, SHOAL_CONTEXT, and the current context. A lab relies on this order: it sets
    /// SHOAL_HOST for all that runs in it.
    pub(crate) fn of(flags: &Destination) -> Result<Self, Failure> {
        let context = match (&flags.host, &flags.context) {
            (Some(_), Some(_)) => return Err(Failure::usage("give either --host or --context, not both")),
            (None, Some(name)) => Some(name.clone()),
            (_, None) => match (flags.endpoint()?, variable("SHOAL_CONTEXT")) {
                (Some(endpoint), _) => return Ok(Self::Endpoint(endpoint)),
                (None, Some(name)) => Some(name.parse().map_err(|e| Failure::usage(format!("SHOAL_CONTEXT: {e}")))?),
                (None, None) => Store::of_user().current()?,
            },
        };
        Ok(context.filter(|name| name.as_str() != DEFAULT).map_or_else(|| Self::Endpoint(local()), Self::Context))
    }
}

impl Destination {
    /// The endpoint that `--host` names, or else the one in SHOAL_HOST.
    pub(crate) fn endpoint(&self) -> Result<Option<Endpoint>, Failure> {
        let parse = |text: String| args::endpoint(&text).map_err(|why| Failure::usage(format!("SHOAL_HOST: {why}")));
        self.host.clone().map(Ok).or_else(|| variable("SHOAL_HOST").map(parse)).transpose()
    }
}

/// The endpoint of the context `default`.
pub(crate) fn local() -> Endpoint {
    Endpoint::Unix(DEFAULT_SOCKET.into())
}

/// Reads SHOAL_TOKEN if one of the endpoints needs a key.
pub(crate) fn token_for(endpoints: &[Endpoint]) -> Result<Option<UserKey>, Failure> {
    let text = variable("SHOAL_TOKEN").filter(|_| endpoints.iter().any(|at| matches!(at, Endpoint::Tls(_))));
    text.map(|text| text.parse().map_err(|e: Invalid| e.at("SHOAL_TOKEN").into())).transpose()
}

fn stored(name: &Name) -> Result<(Context, Key), Failure> {
    let store = Store::of_user();
    let context = store.get(name)?;
    let key = match Key::stored(&store.directory(name)?)? {
        Some(own) => own,
        None => Key::token(token_for(&context.endpoints)?),
    };
    Ok((context, key))
}

fn variable(name: &str) -> Option<String> {
    env::var_os(name).filter(|value| !value.is_empty()).map(|value| value.to_string_lossy().into_owned())
}

/// A lazy connection to the daemon. A broken context therefore does not affect commands that need no daemon.
#[derive(Debug)]
pub(crate) struct Connection {
    flags: Destination,
    attendance: Attendance,
    client: OnceCell<Client>,
}

impl Connection {
    pub(crate) fn new(flags: Destination, attendance: Attendance) -> Self {
        Self { flags, attendance, client: OnceCell::new() }
    }

    /// Connects as a new command would, but asks the user nothing.
    pub(crate) fn again(&self) -> Self {
        Self::new(self.flags.clone(), Attendance::Unattended)
    }

    pub(crate) fn choice(&self) -> Result<Choice, Failure> {
        Choice::of(&self.flags)
    }

    pub(crate) async fn client(&self) -> Result<Client, Failure> {
        let dial = async || match self.choice()? {
            Choice::Endpoint(endpoint) => {
                let token = token_for(std::slice::from_ref(&endpoint))?;
                endpoint.dial(self.attendance, token.as_ref()).await.map_err(|why| self.explain(why))
            }
            Choice::Context(name) => {
                let (context, key) = stored(&name)?;
                let client = context.dial(self.attendance, &key).await?;
                if Store::of_user().age(&name).is_none_or(|age| age > LEARN_EVERY) {
                    self.learn_managers(&client).await;
                }
                Ok(client)
            }
        };
        self.client.get_or_try_init(async || dial().await.map(Client::checking_level)).await.cloned()
    }

    /// A user who has contexts and no daemon has most likely not chosen a context yet.
    fn explain(&self, why: endpoint::Error) -> Failure {
        let is_default = self.flags.context.is_none() && matches!(self.flags.endpoint(), Ok(None));
        if is_default && let endpoint::Error::Unix(shoal_client::Error::NoDaemon(socket)) = &why {
            let names = Vec::from_iter(Store::of_user().names().into_iter().flatten().map(String::from));
            if let Some(first) = names.first() {
                let name = if names.len() == 1 { first.as_str() } else { "NAME" };
                let message = format!(
                    "no shoal daemon answers at {}: choose a cluster with 'shoal context use {name}', or start a daemon \
                     on this machine with 'shoal daemon'",
                    socket.display()
                );
                return Failure::new(Exit::NoManager, message);
            }
        }
        why.into()
    }

    /// Adds the cluster's managers to the context. A failure is ignored, because the context works as it is.
    pub(crate) async fn learn_managers(&self, client: &Client) {
        let (Ok(Choice::Context(name)), store) = (self.choice(), Store::of_user()) else { return };
        let has_ssh = |context: &Context| context.endpoints.iter().any(|at| matches!(at, Endpoint::Ssh(_)));
        if let Some(mut context) = store.get(&name).ok().filter(has_ssh)
            && let Ok(nodes) = shoal_client::nodes::list(client, &[]).await
        {
            context.learn(&nodes);
            let _ = store.write(&name, &context);
        }
    }

    /// Connects even if the managers have no quorum. The inner error says that they have none, and admit no user.
    pub(crate) async fn client_for_diagnosis(&self) -> Result<Result<Client, context::Error>, Failure> {
        let Choice::Context(name) = self.choice()? else { return self.client().await.map(Ok) };
        let (context, key) = stored(&name)?;
        match context.dial_for_diagnosis(self.attendance, &key).await {
            Ok(client) => Ok(Ok(self.client.get_or_init(async || client.checking_level()).await.clone())),
            Err(why @ context::Error::NoQuorum { .. }) => Ok(Err(why)),
            Err(other) => Err(other.into()),
        }
    }

    /// Connects to one particular host. Commands need that if they change which cluster a host is in, or if the host
    /// may not answer as a manager. A context is refused, because it leads to whichever manager answers first.
    pub(crate) async fn client_of_one_host(&self) -> Result<Client, Failure> {
        match self.choice()? {
            Choice::Endpoint(_) => self.client().await,
            Choice::Context(name) => Err(Failure::usage(format!(
                "this command is about one host, and context {name} is a cluster: use -H ssh://HOST, or --context \
                 {DEFAULT} for this machine"
            ))),
        }
    }

    /// Returns the client if the command has connected already.
    pub(crate) fn established(&self) -> Option<&Client> {
        self.client.get()
    }
}
