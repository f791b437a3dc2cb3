//! Flags that follow the image. Docker passes every word after the image to the container's program. Shoal accepts its
//! own flags there too, as earlier releases did, and warns about it.

use clap::{
    ArgMatches,
    error::{ContextKind, ContextValue},
    parser::ValueSource,
};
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

/// Returns a warning if one of Shoal's flags follows the image.
pub(crate) fn warning(matches: &ArgMatches) -> Option<String> {
    let (verb, mut matches) = matches.subcommand()?;
    let mut last = verb;
    while let Some(below) = matches.subcommand() {
        (last, matches) = below;
    }
    let subject = match (verb, last) {
        ("run" | "create" | "container" | "service", "run" | "create") => "image",
        ("exec" | "container", "exec") => "container",
        _ => return None,
    };
    let at = matches.index_of(subject)?;
    let is_late = |id: &&str| {
        matches.value_source(id) == Some(ValueSource::CommandLine)
            && matches.indices_of(id).is_some_and(|mut indices| indices.any(|index| index > at))
    };
    // Skip the global `--host`: its index may refer to the words of another subcommand.
    matches.ids().map(clap::Id::as_str).filter(|id| !["command", "host"].contains(id)).find(is_late).map(|_| {
        format!("a flag after the {subject} is taken as Shoal's: put it before the {subject}, or after -- if it is for the program")
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    #[test]
    fn only_a_flag_that_docker_would_give_to_the_program_gets_a_warning() {
        for (line, warns) in [
            ("run mysql --user=mysql", true),
            ("container create -e A=1 web -e B=2", true),
            ("service create web -d", true),
            ("exec box -t ls", true),
            ("run --user=mysql -d mysql", false),
            ("run mysql -- --user=mysql", false),
            ("run --rm redis --port 6380", false),
            ("--host /s run web ls -l", false),
            ("service create --name web web serve -d", false),
            ("exec -t box ls -t", false),
            ("network create blue -d overlay", false),
        ] {
            let matches = crate::args::Cli::command().get_matches_from(["shoal"].into_iter().chain(line.split(' ')));
            assert_eq!(super::warning(&matches).is_some(), warns, "{line}");
        }
    }
}
