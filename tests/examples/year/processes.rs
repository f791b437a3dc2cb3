//! Finds the lab's nginx servers among the machine's processes, so that the witness is not Shoal.

use std::{collections::BTreeMap, fs};

/// The host of each master process of nginx in the lab, by its pid.
pub(crate) fn nginx(lab: &str) -> BTreeMap<u32, String> {
    let host_of = |pid: u32| {
        let read = |file: &str| fs::read_to_string(format!("/proc/{pid}/{file}")).ok();
        read("comm").filter(|name| name == "nginx\n")?;
        read("cmdline").filter(|line| line.starts_with("nginx: master"))?;
        let cgroups = read("cgroup")?;
        let (_, below) = cgroups.split_once(&format!("/shoal/{lab}/"))?;
        Some((pid, below.split('/').next()?.to_owned()))
    };
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter_map(host_of).collect()
}
