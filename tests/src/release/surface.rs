//! What programs are written against, as one line for each promise. A later release has all lines of an earlier one.

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use anyhow::{Context as _, ensure};
use protox::prost_reflect::{Cardinality, FieldDescriptor, Kind};

/// The promises that a release has given up on purpose. They are lines of `commands.txt` or of the last release's `api.txt`, or a
/// command of `outputs.json` with a field of its output.
pub const REMOVED: &[&str] = &[
    "field AssignmentsRequest.takes_patches = 4 bool",
    "shoal init --key-life VALUE",
    "shoal swarm init --key-life VALUE",
    "info /Swarm/Cluster/KeyLifeSeconds",
    "info /Swarm/Cluster/KeysSince",
];

/// Each RPC, field and value of the `.proto` files below this directory.
pub fn api(proto: &Path) -> anyhow::Result<BTreeSet<String>> {
    let files = fs::read_dir(proto.join("shoal/v1"))?.map(|entry| Ok(entry?.path()));
    let mut compiler = protox::Compiler::new([proto])?;
    compiler.open_files(files.collect::<anyhow::Result<Vec<_>>>()?)?;
    let pool = compiler.descriptor_pool();
    let mut lines = BTreeSet::new();
    let stream = |is_stream| if is_stream { "stream " } else { "" };
    for method in pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()) {
        let (takes, gives) = (stream(method.is_client_streaming()), stream(method.is_server_streaming()));
        let (service, name, input, output) =
            (method.parent_service().name(), method.name(), method.input(), method.output());
        lines.insert(format!("rpc {service}.{name}({takes}{}) {gives}{}", input.name(), output.name()));
    }
    for message in pool.all_messages().filter(|message| !message.is_map_entry()) {
        let line = |field: FieldDescriptor| {
            format!("field {}.{} = {} {}", message.name(), field.name(), field.number(), kind(&field))
        };
        lines.extend(message.fields().map(line));
    }
    for values in pool.all_enums() {
        lines.extend(
            values.values().map(|value| format!("value {}.{} = {}", values.name(), value.name(), value.number())),
        );
    }
    Ok(lines)
}

fn kind(field: &FieldDescriptor) -> String {
    let one = match field.kind() {
        Kind::Message(entry) if entry.is_map_entry() => {
            return format!("map<{}, {}>", kind(&entry.map_entry_key_field()), kind(&entry.map_entry_value_field()));
        }
        Kind::Message(message) => message.name().to_owned(),
        Kind::Enum(values) => values.name().to_owned(),
        scalar => format!("{scalar:?}"),
    };
    if field.cardinality() == Cardinality::Repeated { format!("repeated {one}") } else { one }
}

/// Each command, alias and flag in the program's help, and whether a flag takes a value.
pub fn commands(program: &Path) -> anyhow::Result<BTreeSet<String>> {
    let (mut lines, mut open) = (BTreeSet::new(), vec![Vec::<String>::new()]);
    while let Some(words) = open.pop() {
        let said = Command::new(program).args(&words).arg("--help").env("COLUMNS", "1000").output()?;
        ensure!(said.status.success(), "{words:?} has no help");
        let command = ["shoal".to_owned()].iter().chain(&words).cloned().collect::<Vec<_>>().join(" ");
        let (help, mut section) = (String::from_utf8(said.stdout)?, "");
        for line in help.lines() {
            let entry = line.trim_start();
            // Descriptions that have a line of their own are indented further.
            match line.len() - entry.len() {
                0 if !entry.is_empty() => section = entry,
                2 if section.to_lowercase().ends_with("commands:") => {
                    let name = entry.split(' ').next().context("a command has a name")?;
                    lines.extend([name].into_iter().chain(aliases(entry)).map(|name| format!("{command} {name}")));
                    open.extend((name != "help").then(|| [&words[..], &[name.to_owned()]].concat()));
                }
                2 | 6 if entry.starts_with('-') => {
                    let usage = entry.split("  ").next().unwrap_or_default();
                    let value = if usage.contains(" <") { " VALUE" } else { "" };
                    let flags = usage.split([' ', ',', '[']).filter(|word| word.starts_with('-')).chain(aliases(entry));
                    lines.extend(flags.map(|flag| format!("{command} {}{value}", flag.trim_end_matches('.'))));
                }
                _ => {}
            }
        }
    }
    Ok(lines)
}

/// Those in `… [aliases: list, ls]`.
fn aliases(entry: &str) -> impl Iterator<Item = &str> {
    let named = entry.rsplit_once("[alias").and_then(|(_, rest)| rest.split_once(": ")?.1.split_once(']'));
    named.into_iter().flat_map(|(names, _)| names.split(", "))
}
