//! `import swarm`.

use serde_json::Value;
use shoal_client::{Client, engine::Engine, request_id};
use shoal_common::file::FileKind;
use shoal_compose::{Severity, Source, Surroundings};
use shoal_flags::args::import;
use shoal_proto::pb;
use shoal_swarm::{Export, Swarm};
use std::{
    fs::{self, DirBuilder, File},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::Path,
};
use tonic::Code;

use super::stack::findings;
use crate::{
    connection::Connection,
    failure::{Exit, Failure},
    interrupt, out,
};

const REPORT: &str = "report.txt";

pub(super) async fn import(daemon: &Connection, a: &import::Swarm) -> Result<(), Failure> {
    let socket = a.from.strip_prefix("unix://").unwrap_or(&a.from);
    if socket.contains("://") {
        return Err(Failure::usage(
            "--from: expected unix:///PATH. Run this on a manager of the swarm, or forward its socket",
        ));
    }
    if fs::read_dir(&a.output).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(Failure::new(Exit::Conflict, format!("{} is not empty: name a new directory", a.output.display())));
    }
    let client = if a.secrets { Some(daemon.client().await?) } else { None };
    let engine = Engine { socket: socket.into() };
    let swarm = read(&engine).await.map_err(|e| Failure::new(Exit::NoManager, e.to_string()))?;
    let mut export = shoal_swarm::export(&swarm);
    let unwritten = |e: io::Error| Failure::new(Exit::General, format!("cannot write to {}: {e}", a.output.display()));
    write(&a.output, &mut export).map_err(unwritten)?;
    if let Some(client) = client {
        let copied = copy_secrets(&engine, &client, &swarm, &a.secrets_image, &mut export.problems).await;
        export.advice.retain(|(heading, _)| copied.is_err() || *heading != shoal_swarm::SECRETS);
        export.problems.extend(copied.err().map(|failure| format!("secrets were not copied: {failure}")));
    }
    let sections = [("Does not move", export.problems.clone())].into_iter().chain(export.advice);
    let mut lines =
        vec![format!("Stacks: {}", export.stacks.keys().map(|stack| stack.as_str()).collect::<Vec<_>>().join(" "))];
    for (heading, items) in sections.filter(|(_, items)| !items.is_empty()) {
        lines.extend([String::new(), format!("{heading}:")]);
        lines.extend(items.iter().map(|item| format!("  {}", item.replace(char::is_control, " "))));
    }
    create(&a.output.join(REPORT), 0o600, (lines.join("\n") + "\n").as_bytes()).map_err(unwritten)?;
    lines.iter().try_for_each(out::row)?;
    match export.problems.len() {
        0 => Ok(()),
        _ => Err(Failure::new(Exit::General, format!("not everything moves: see {}", a.output.join(REPORT).display()))),
    }
}

async fn read(engine: &Engine) -> Result<Swarm, shoal_client::engine::Error> {
    let mut swarm = Swarm {
        services: engine.list("/services").await?,
        tasks: engine.list("/tasks").await?,
        nodes: engine.list("/nodes").await?,
        networks: engine.list("/networks").await?,
        secrets: engine.list("/secrets").await?,
        configs: engine.list("/configs").await?,
    };
    // Docker does not list the network `host` of the swarm.
    let attached = swarm.services.iter().filter_map(|service| service["Spec"]["TaskTemplate"]["Networks"].as_array());
    for id in attached.flatten().filter_map(|attachment| attachment["Target"].as_str()) {
        if !swarm.networks.iter().any(|network| network["Id"] == id) {
            swarm.networks.extend(engine.get(&format!("/networks/{id}")).await.ok());
        }
    }
    Ok(swarm)
}

/// Writes the stack files, and adds to the report what a deploy of each would refuse or do differently. The files
/// contain the environment variables of services, so only their owner can read them.
fn write(directory: &Path, export: &mut Export) -> io::Result<()> {
    let directory = std::path::absolute(directory)?;
    DirBuilder::new().recursive(true).mode(0o700).create(directory.join("configs"))?;
    for (name, content) in &export.configs {
        create(&directory.join("configs").join(name.as_str()), 0o600, content)?;
    }
    create(&directory.join("setup.sh"), 0o700, export.setup.as_bytes())?;
    let mut notes = Vec::new();
    for (stack, file) in &export.stacks {
        // JSON is valid YAML, so the file stays JSON if the loader cannot convert it.
        let mut source = Source { name: format!("{stack}.yml"), text: format!("{file:#}\n") };
        let no_file = |_: &str| Err(io::ErrorKind::NotFound.into());
        let around = Surroundings { directory: ".".to_owned(), ..Surroundings::default() };
        source.text = shoal_compose::merge(std::slice::from_ref(&source), &around, &no_file).unwrap_or(source.text);
        create(&directory.join(&source.name), 0o600, source.text.as_bytes())?;
        for found in findings(source, &directory, stack) {
            let list = if found.severity == Severity::Error { &mut export.problems } else { &mut notes };
            list.push(found.to_string());
        }
    }
    export.advice.push(("Works differently", notes));
    Ok(())
}

fn create(path: &Path, mode: u32, content: &[u8]) -> io::Result<()> {
    File::options().write(true).create_new(true).mode(mode).open(path)?.write_all(content)
}

/// Copies secrets through a task that mounts them, because Swarm's API never returns one. Skips those that Shoal has.
async fn copy_secrets(
    engine: &Engine,
    client: &Client,
    swarm: &Swarm,
    image: &str,
    problems: &mut Vec<String>,
) -> Result<(), Failure> {
    let of_docker = |e: shoal_client::engine::Error| Failure::new(Exit::General, e.to_string());
    let secrets: Vec<&Value> = swarm.secrets.iter().filter(|secret| secret["Spec"]["Driver"].is_null()).collect();
    let (templates, secrets): (Vec<_>, Vec<_>) = secrets.into_iter().partition(|s| !s["Spec"]["Templating"].is_null());
    problems.extend(
        templates
            .iter()
            .map(|s| format!("secret {} is a template, and a task sees only its result", s["Spec"]["Name"])),
    );
    if secrets.is_empty() {
        return Ok(());
    }
    let name = format!("shoal-import-{:08x}", rand::random::<u32>());
    // Neither SIGINT nor SIGTERM may leave the reader in the swarm.
    let mut hold = interrupt::Hold::new()?;
    let reader = engine.create_reader(&name, image, &secrets).await.map_err(of_docker)?;
    let copying = async {
        let container = engine.container_of(&reader).await.map_err(of_docker)?;
        for secret in secrets {
            let name = secret["Spec"]["Name"].as_str().unwrap_or_default();
            let request = pb::CreateFileRequest {
                kind: FileKind::Secret.to_string(),
                name: name.to_owned(),
                labels: serde_json::from_value(secret["Spec"]["Labels"].clone()).unwrap_or_default(),
                content: engine.read_secret(&container, secret).await.map_err(of_docker)?,
                request_id: request_id(),
                template: false,
            };
            match client.control().create_file(request).await {
                Ok(_) => out::note(format!("copied secret {name}")),
                Err(status) if status.code() == Code::AlreadyExists => {
                    out::note(format!("warning: Shoal has a secret {name}, which stays"))
                }
                Err(status) => problems.push(format!("secret {name} was not copied: {}", status.message())),
            }
        }
        Ok(())
    };
    let copied = hold.unless_interrupted(copying).await;
    let removed = engine.remove_service(&reader).await;
    problems.extend(
        removed.err().map(|why| format!("the service {name} is still in the swarm, and has all secrets: {why}")),
    );
    copied
}
