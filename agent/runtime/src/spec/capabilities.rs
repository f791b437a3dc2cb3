//! Which capabilities a container has: the default ones, with some added or dropped.

use shoal_common::service::CAPABILITIES as ALL;
use std::{fs, io};

use crate::{Error, Options};

/// The capabilities that this process can pass on, as a bit mask.
pub(crate) fn held() -> io::Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let mask = |field| status.lines().find_map(|l| u64::from_str_radix(l.strip_prefix(field)?.trim(), 16).ok());
    Ok(mask("CapPrm:").unwrap_or(0) & mask("CapBnd:").unwrap_or(0))
}

/// The capabilities of a container: `usual`, with those in `options` added and dropped. `ALL` is applied before single
/// names, so `--cap-drop ALL --cap-add CHOWN` leaves one. `ALL` means all capabilities in `held`. If a single name is
/// not in `held`, the start fails.
pub(crate) fn chosen(usual: &[&'static str], options: &Options, held: u64) -> Result<Vec<&'static str>, Error> {
    let (add, add_all) = parse(&options.cap_add)?;
    let (drop, drop_all) = parse(&options.cap_drop)?;
    let has = |number: usize, one: &&'static str| {
        let given = held & (1 << number) != 0;
        let kept = (usual.contains(one) && !drop_all) || (add_all && given);
        if options.privileged { given } else { (kept && !drop.contains(one)) || add.contains(one) }
    };
    Ok(ALL.iter().enumerate().filter(|(number, one)| has(*number, one)).map(|(_, one)| *one).collect())
}

/// The names in the kernel's spelling, and whether `ALL` was among them.
fn parse(names: &[String]) -> Result<(Vec<&'static str>, bool), Error> {
    let mut out = Vec::new();
    let mut all = false;
    for name in names {
        let upper = name.to_ascii_uppercase();
        let short = upper.strip_prefix("CAP_").unwrap_or(&upper);
        if short == "ALL" {
            all = true;
        } else {
            let known = ALL.iter().find(|known| &known["CAP_".len()..] == short);
            out.push(*known.ok_or_else(|| Error::Capability(name.clone()))?);
        }
    }
    Ok((out, all))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capabilities_are_added_and_dropped_as_with_docker() {
        let usual = ["CAP_CHOWN", "CAP_KILL"];
        let list = |names: &[&str]| names.iter().map(|n| (*n).to_owned()).collect::<Vec<_>>();
        let of = |add: &[&str], drop: &[&str]| {
            chosen(&usual, &Options { cap_add: list(add), cap_drop: list(drop), ..Options::default() }, u64::MAX)
        };
        assert_eq!(of(&[], &[]).unwrap(), usual);
        assert_eq!(of(&["net_admin"], &["CAP_KILL"]).unwrap(), ["CAP_CHOWN", "CAP_NET_ADMIN"]);
        assert_eq!(of(&["SYS_TIME"], &["ALL"]).unwrap(), ["CAP_SYS_TIME"]);
        assert_eq!(of(&["ALL"], &["SYS_ADMIN"]).unwrap().len(), ALL.len() - 1);
        assert!(matches!(of(&["FLY"], &[]), Err(Error::Capability(name)) if name == "FLY"));
        let privileged = Options { privileged: true, ..Options::default() };
        assert_eq!(chosen(&usual, &privileged, u64::MAX).unwrap(), ALL);
        assert_eq!(chosen(&usual, &privileged, 0b10_0001).unwrap(), ["CAP_CHOWN", "CAP_KILL"]);
    }
}
