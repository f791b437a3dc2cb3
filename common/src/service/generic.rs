//! Generic resources: things on a host that tasks cannot share, such as GPUs. A host offers them by name, and each task
//! gets its own.

use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

use crate::Invalid;

/// How many resources of one kind a host may offer.
const THINGS: u32 = 1024;
const KIND_BYTES: usize = 64;

/// The resources that a host offers: `gpu=/dev/nvidia0,gpu=/dev/nvidia1,licence=3`. A path names a device, and a number
/// stands for that many unnamed resources.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer(pub BTreeMap<String, BTreeSet<String>>);

/// How many resources of each kind a task needs: `gpu=1,licence=1`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Need(pub BTreeMap<String, u32>);

/// The resources that were allocated to a task, by kind.
pub type Given = BTreeMap<String, BTreeSet<String>>;

impl Offer {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Picks the first free resources of each kind. The error is the first kind that has too few.
    pub fn choose<'n>(&self, need: &'n Need, taken: &[&Given]) -> Result<Given, &'n str> {
        let choose = |(kind, count): (&'n String, &u32)| {
            let is_free =
                |thing: &&String| !taken.iter().any(|given| given.get(kind).is_some_and(|g| g.contains(*thing)));
            let things = self.0.get(kind).into_iter().flatten().filter(is_free);
            let chosen: BTreeSet<String> = things.take(*count as usize).cloned().collect();
            if chosen.len() == *count as usize { Ok((kind.clone(), chosen)) } else { Err(kind.as_str()) }
        };
        need.0.iter().map(choose).collect()
    }
}

impl Need {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

fn is_kind(text: &str) -> bool {
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    (1..=KIND_BYTES).contains(&text.len()) && text.chars().all(fits)
}

fn pairs(text: &str) -> impl Iterator<Item = Option<(&str, &str)>> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    parts.map(|part| part.split_once('=').filter(|(kind, value)| is_kind(kind) && !value.is_empty()))
}

impl FromStr for Offer {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        let expected =
            format!("KIND=NAME for each resource, or KIND=NUMBER up to {THINGS}, such as gpu=/dev/nvidia0,licence=3");
        let bad = || Invalid::new("generic-resource", s, &expected);
        let mut offer = Self::default();
        for pair in pairs(s) {
            let (kind, thing) = pair.ok_or_else(bad)?;
            let things = offer.0.entry(kind.to_owned()).or_default();
            match thing.parse::<u32>() {
                Ok(count) if count <= THINGS => things.extend((1..=count).map(|n| n.to_string())),
                Ok(_) => return Err(bad()),
                Err(_) => drop(things.insert(thing.to_owned())),
            }
        }
        if offer.0.values().any(|things| things.len() > THINGS as usize) { Err(bad()) } else { Ok(offer) }
    }
}

impl FromStr for Need {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        let bad = || Invalid::new("generic-resource", s, "KIND=NUMBER, such as gpu=1");
        let mut need = Self::default();
        for pair in pairs(s) {
            let (kind, count) = pair.ok_or_else(bad)?;
            let count = count.parse().ok().filter(|count| (1..=THINGS).contains(count)).ok_or_else(bad)?;
            need.0.insert(kind.to_owned(), count);
        }
        Ok(need)
    }
}

impl fmt::Display for Offer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let things = self.0.iter().flat_map(|(kind, things)| things.iter().map(move |thing| format!("{kind}={thing}")));
        f.write_str(&things.collect::<Vec<_>>().join(","))
    }
}

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts: Vec<String> = self.0.iter().map(|(kind, count)| format!("{kind}={count}")).collect();
        f.write_str(&counts.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_task_gets_things_that_no_other_has() {
        let offer: Offer = "gpu=/dev/nvidia0,gpu=/dev/nvidia1,licence=2".parse().unwrap();
        let need: Need = "gpu=1,licence=1".parse().unwrap();
        let first = offer.choose(&need, &[]).unwrap();
        let second = offer.choose(&need, &[&first]).unwrap();
        assert_eq!(first["gpu"], ["/dev/nvidia0".to_owned()].into());
        assert_eq!(second["gpu"], ["/dev/nvidia1".to_owned()].into());
        assert_eq!(offer.choose(&need, &[&first, &second]), Err("gpu"));
        assert_eq!(offer.choose(&"fpga=1".parse().unwrap(), &[]), Err("fpga"));
    }

    #[test]
    fn what_is_printed_is_read_back_and_mistakes_are_refused() {
        let offer: Offer = "gpu=a, ssd=2".parse().unwrap();
        assert_eq!(offer.to_string(), "gpu=a,ssd=1,ssd=2");
        assert!(["gpu", "=1", "g pu=1", "gpu=99999"].iter().all(|bad| bad.parse::<Offer>().is_err()));
        assert!(["gpu", "gpu=0", "gpu=all"].iter().all(|bad| bad.parse::<Need>().is_err()));
    }
}
