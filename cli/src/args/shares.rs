//! Docker's `-c` of `run` and `create`, which is short for `--cpu-shares`.

use clap::error::{ContextKind, ContextValue};
use std::ffi::OsString;

/// Replaces a `-c` before the image, which clap has refused, with `--cpu-shares`.
pub(crate) fn with_cpu_shares(error: &clap::Error, line: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut line: Vec<OsString> = line.collect();
    let verb = super::unbuilt::verb(line.iter().map(|word| word.to_string_lossy().into_owned()));
    if matches!(verb.as_deref(), Some("run" | "create"))
        && error.get(ContextKind::InvalidArg) == Some(&ContextValue::String("-c".to_owned()))
        && let Some(short) = line.iter_mut().find(|word| word.as_encoded_bytes().starts_with(b"-c"))
    {
        *short = match short.to_string_lossy()[2..].trim_start_matches('=') {
            "" => "--cpu-shares".into(),
            weight => format!("--cpu-shares={weight}").into(),
        };
    }
    line
}
