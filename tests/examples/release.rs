//! Records what a release has promised, and judges a program by that. Run it with `tests/scripts/release.sh` and
//! `tests/scripts/behaviour.sh`.

use std::path::absolute;

use shoal_tests::release::{self, behaviour};

const USAGE: &str = "usage: release record PROGRAM SOURCES DIR | behaviour PROGRAM DIR | judge PROGRAM [OLD_PROGRAM]";

fn main() -> anyhow::Result<()> {
    let args = Vec::from_iter(std::env::args().skip(1));
    match Vec::from_iter(args.iter().map(String::as_str))[..] {
        ["record", program, sources, dir] => release::record(&absolute(program)?, &absolute(sources)?, &absolute(dir)?),
        ["behaviour", program, dir] => behaviour::record(&absolute(program)?, &absolute(dir)?),
        ["judge", program] => behaviour::judge(&absolute(program)?, None),
        ["judge", program, old] => behaviour::judge(&absolute(program)?, Some(&absolute(old)?)),
        _ => anyhow::bail!(USAGE),
    }
}
