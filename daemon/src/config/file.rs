//! The daemon's configuration file. Each setting is parsed by the flag of the same name, so both accept the same values
//! and give the same errors.

use anyhow::{Context as _, anyhow};
use clap::{Args as _, Command, FromArgMatches as _};
use shoal_common::Invalid;
use std::{collections::BTreeMap, error::Error as _};
use toml::{Spanned, Value};

use super::flags::Settings;

/// The one setting whose flag belongs to every command, and not only to `shoal daemon`.
const SOCKET: &str = "socket";

fn parser() -> Command {
    Settings::augment_args(Command::new("settings").no_binary_name(true))
}

/// The names of all settings, sorted.
pub(super) fn names() -> Vec<String> {
    let parser = parser();
    let flags = parser.get_arguments().filter_map(|flag| flag.get_long());
    let mut names: Vec<_> = flags.chain([SOCKET]).map(str::to_owned).collect();
    names.sort_unstable();
    names
}

pub(super) fn parse(text: &str) -> anyhow::Result<Settings> {
    let file: BTreeMap<String, Spanned<Value>> = toml::from_str(text)?;
    let parser = parser();
    let mut settings = Settings::default();
    for (name, value) in file {
        let line = 1 + text.bytes().take(value.span().start).filter(|byte| *byte == b'\n').count();
        let value = match value.into_inner() {
            Value::String(text) => text,
            other => other.to_string(),
        };
        if value.is_empty() {
            return Err(anyhow!("line {line}: {name}: it is empty; expected a value (or remove the line)"));
        }
        if name == SOCKET {
            settings.socket = Some(value.into());
            continue;
        }
        parser
            .clone()
            .try_get_matches_from([format!("--{name}={value}")])
            .and_then(|mut matches| settings.update_from_arg_matches_mut(&mut matches))
            .map_err(|e| refusal(&parser, &name, &value, &e))
            .with_context(|| format!("line {line}"))?;
    }
    Ok(settings)
}

/// The number of the line that sets `name`.
pub(super) fn line_of(text: &str, name: &str) -> usize {
    1 + text.lines().take_while(|line| line.split('=').next().is_none_or(|set| set.trim() != name)).count()
}

fn refusal(parser: &Command, name: &str, value: &str, e: &clap::Error) -> anyhow::Error {
    let flag = parser.get_arguments().find(|flag| flag.get_long() == Some(name));
    match (flag, e.source()) {
        (None, _) => anyhow!("{name}: there is no such setting; expected one of {}", names().join(", ")),
        (Some(_), Some(why)) => Invalid::because(name, value, why.to_string()).into(),
        (Some(flag), None) => {
            let accepted: Vec<_> = flag.get_possible_values().iter().map(|value| value.get_name().to_owned()).collect();
            Invalid::new(name, value, accepted.join(" or ")).into()
        }
    }
}
