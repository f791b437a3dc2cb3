//! Names the right command when one for containers was given the name of a service.

use shoal_client::{Client, projects, services, state::ContainerExt as _};
use shoal_common::label;
use shoal_flags::args::container::Container;
use std::{process::ExitCode, time::Duration};
use tokio::time::timeout;

use super::container::{self, in_container, one};
use crate::{
    command::stack::{service_here, split_slot},
    connection::Connection,
    failure::{Exit, Failure},
};

/// How long the advice may delay the error, as on a host without a manager.
const TIMEOUT: Duration = Duration::from_secs(3);

/// How commands reach a service.
#[derive(Debug, Clone, Copy)]
enum Service<'a> {
    /// By its key in the project of the current directory.
    Here(&'a str),
    OfStack {
        stack: &'a str,
        key: &'a str,
    },
    Alone(&'a str),
}

/// Runs a command for containers.
pub(super) async fn run(daemon: &Connection, verb: &Container) -> Result<ExitCode, Failure> {
    match container::run(daemon, verb).await {
        Err(failure) => Err(with_advice(daemon, verb, failure).await),
        done => done,
    }
}

async fn with_advice(daemon: &Connection, verb: &Container, failure: Failure) -> Failure {
    let Some((verb, name)) = asked(verb) else { return failure };
    let is_refused = failure.exit == Exit::Conflict && verb == "restart";
    if failure.exit != Exit::NotFound && !is_refused {
        return failure;
    }
    let found = async {
        let client = daemon.client().await.ok()?;
        match one(&client, name, "").await {
            Ok(task) if is_refused => look_up(&client, verb, &task.service()?.to_string()).await,
            Ok(_) => None,
            Err(_) => look_up(&client, verb, name).await,
        }
    };
    match timeout(TIMEOUT, found).await {
        Ok(Some(advice)) => Failure { message: format!("{}; for the service, {advice}", failure.message), ..failure },
        Ok(None) | Err(_) => failure,
    }
}

/// The verb and the first name of a command that `compose` has too.
fn asked(verb: &Container) -> Option<(&'static str, &str)> {
    if let Container::Logs(a) = verb {
        Some(("logs", &a.container))
    } else if let Container::Exec(a) = verb {
        Some(("exec", &a.container))
    } else if let Container::Cp(a) = verb {
        Some(("cp", in_container(&a.source).or(in_container(&a.destination))?.0))
    } else if let Container::Restart(a) = verb {
        Some(("restart", a.named.containers.first()?))
    } else {
        None
    }
}

async fn look_up(client: &Client, verb: &str, name: &str) -> Option<String> {
    let Ok(found) = services::one(client, name).await else {
        services::one(client, &service_here(split_slot(name).map_or(name, |(key, _)| key))?).await.ok()?;
        return Some(advice(verb, Service::Here(name)));
    };
    // `exec` takes the full name of a service, so it has failed for another reason.
    let spec = found.spec.filter(|_| verb != "exec")?;
    if let Some(stack) = spec.labels.get(label::STACK)
        && let Some(key) = spec.name.strip_prefix(&format!("{stack}_"))
        && let Ok(project) = stack.parse()
        && projects::services(client, &project).await.is_ok()
    {
        return Some(advice(verb, Service::OfStack { stack, key }));
    }
    Some(advice(verb, Service::Alone(&spec.name)))
}

fn advice(verb: &str, service: Service<'_>) -> String {
    let (compose, key) = match (service, verb) {
        (Service::Here(key), _) => ("shoal compose".to_owned(), key),
        (Service::OfStack { stack, key }, _) => (format!("shoal compose -p {stack}"), key),
        (Service::Alone(name), "logs") => return format!("use 'shoal service logs {name}'"),
        (Service::Alone(name), "restart") => return format!("use 'shoal service update --force {name}'"),
        (Service::Alone(name), _) => return format!("name one of the tasks that 'shoal service ps {name}' lists"),
    };
    match verb {
        "cp" => format!("use '{compose} cp' with {key}:PATH"),
        "exec" => format!("use '{compose} exec {key} COMMAND'"),
        _ => format!("use '{compose} {verb} {key}'"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_names_the_project_unless_it_is_that_of_the_directory() {
        let of_shop = Service::OfStack { stack: "shop", key: "web" };
        for (verb, service, command) in [
            ("exec", Service::Here("web"), "'shoal compose exec web COMMAND'"),
            ("logs", of_shop, "'shoal compose -p shop logs web'"),
            ("cp", of_shop, "'shoal compose -p shop cp' with web:PATH"),
            ("restart", Service::Alone("web"), "'shoal service update --force web'"),
        ] {
            assert_eq!(advice(verb, service), format!("use {command}"));
        }
    }
}
