//! The OCI runtime specification of a container. It grants what Docker grants by default.

pub(crate) mod apparmor;
pub(crate) mod capabilities;
pub(crate) mod filter;
pub(crate) mod merge;
pub(crate) mod mounts;
mod private;
pub(crate) mod seccomp;
pub(crate) mod trees;

use serde_json::{Value, json};
use shoal_common::service::{Resources, Tuning};
use shoal_image::ids::Ids;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use crate::{
    Error,
    cgroup::{self, Cgroups},
    container::record::{Dir, Record},
    devices::{self, Node},
    process::user::User,
};
use trees::Trees;

const CAPABILITIES: &[&str] = &[
    "CAP_AUDIT_WRITE",
    "CAP_CHOWN",
    "CAP_DAC_OVERRIDE",
    "CAP_FOWNER",
    "CAP_FSETID",
    "CAP_KILL",
    "CAP_NET_BIND_SERVICE",
    "CAP_NET_RAW",
    "CAP_SETFCAP",
    "CAP_SETGID",
    "CAP_SETPCAP",
    "CAP_SETUID",
    "CAP_SYS_CHROOT",
];

const MASKED: &[&str] = &[
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];

const READONLY: &[&str] = &["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// POSIX shared memory consists of files in this directory, so sharing an IPC namespace does not share it.
pub(crate) const SHM: &str = "/dev/shm";
/// Where the supervisor mounts the IPC namespace and the shared memory of another container, in this one's directory.
pub(crate) const SHARED_IPC: &str = "shared-ipc";
pub(crate) const SHARED_SHM: &str = "shared-shm";

/// The group that owns terminals. It has this ID on every distribution.
const TTY: u32 = 5;

/// The default limit of a container's processes and threads. Docker sets no limit, so a fork bomb can use up all pids
/// of the host; Podman's is 2,048. Programs with one thread per connection need several hundred.
pub const PIDS_LIMIT_DEFAULT: u64 = 4096;

/// The kernel's default period of CPU quotas, in microseconds.
const CPU_PERIOD: u64 = 100_000;
/// The smallest quota that the kernel accepts, in microseconds.
const CPU_QUOTA_MIN: u64 = 1_000;

/// The annotation in `config.json` with the names of the capabilities that programs in the container can have.
const BOUNDING: &str = "shoal.capabilities";

/// The annotation in `config.json` with the name of the container's session keyring.
const KEYRING: &str = "shoal.keyring";

/// The environment that libcontainer gets for each process. The real one is set only by execve(2), so that it cannot steer a
/// process that is still privileged. Without a `HOME`, libcontainer would call getpwuid(3) inside the container's root, and
/// glibc would load the image's libraries.
pub(crate) const SETUP_ENVIRONMENT: [&str; 1] = ["HOME=/"];

/// What the host's kernel supports. It determines what a container gets.
#[derive(Debug, Clone)]
pub(crate) struct HostSupport {
    pub(crate) cgroup_namespaces: bool,
    pub(crate) cgroups: Cgroups,
    pub(crate) ids: Ids,
    /// The OOM score adjustment of the supervisor.
    pub(crate) oom_score_adj: i32,
    /// All capabilities that this process has, as a bit mask, for `--privileged`.
    pub(crate) capabilities: u64,
    /// Whether the container's devices are filtered, so that device nodes that it creates are of no use.
    pub(crate) filters_devices: bool,
    pub(crate) limits_pids: bool,
    /// The devices that the user has chosen.
    pub(crate) devices: Vec<Node>,
}

impl HostSupport {
    /// The container's OOM score adjustment. By default it is 0, so that the daemon's protection does not extend to containers.
    /// In a user namespace, a positive score is inherited instead, because only root on the host may lower it.
    fn container_oom_score_adj(&self, wanted: i32) -> i32 {
        if wanted != 0 {
            return wanted;
        }
        if self.ids.are_all() { 0 } else { self.oom_score_adj.max(0) }
    }
}

/// The capabilities that programs in the container can have.
pub(crate) fn bounding(record: &Record, host: &HostSupport) -> Result<Vec<&'static str>, Error> {
    let mut usual = CAPABILITIES.to_vec();
    if host.filters_devices {
        usual.push("CAP_MKNOD");
    }
    capabilities::chosen(&usual, &record.options, host.capabilities)
}

/// Reads the bounding set of capabilities from a container's `config.json`. Older releases wrote it into the OCI field instead of
/// the annotation.
pub(crate) fn bounding_in(config: &Value) -> Vec<&str> {
    match (&config["annotations"][BOUNDING], &config["process"]["capabilities"]["bounding"]) {
        (Value::String(names), _) => names.split_whitespace().collect(),
        (_, Value::Array(names)) => names.iter().filter_map(Value::as_str).collect(),
        (_, _) => Vec::new(),
    }
}

/// The name of the session keyring in a container's `config.json`. Older releases gave a container none.
pub(crate) fn keyring_in(config: &Value) -> Option<&str> {
    config["annotations"][KEYRING].as_str()
}

/// The paths that a container must not read, or not write.
pub(crate) fn protected(record: &Record) -> Vec<&'static str> {
    if record.options.privileged { Vec::new() } else { [READONLY, MASKED].concat() }
}

/// Builds `config.json`. The new process sets its capabilities, seccomp filter, environment and working directory itself, and
/// attaches the `trees`, so libcontainer gets none of them. `bounding` is stored for later exec processes.
pub(crate) fn spec(
    record: &Record,
    dir: &Dir,
    user: &User,
    host: &HostSupport,
    bounding: &[&str],
    trees: &Trees,
) -> Value {
    let options = &record.options;
    let shared = options.tuning.host;
    let own = [("pid", !shared.pid), ("ipc", !shared.ipc && options.ipc_of.is_none()), ("uts", true), ("mount", true)];
    let mut namespaces: Vec<Value> =
        own.iter().filter(|(_, is_own)| *is_own).map(|(kind, _)| json!({ "type": kind })).collect();
    if options.ipc_of.is_some() {
        namespaces.push(json!({ "type": "ipc", "path": dir.at(SHARED_IPC) }));
    }
    if !options.host_network {
        namespaces.push(json!({ "type": "network", "path": record.netns }));
    }
    if host.cgroup_namespaces {
        namespaces.push(json!({ "type": "cgroup" }));
    }
    let chosen = || host.devices.iter().map(Node::specified);
    // Whoever knows the name can join the keyring.
    let keyring = format!("_ses.{:032x}", rand::random::<u128>());
    let mut spec = json!({
        "ociVersion": "1.0.2",
        "root": { "path": dir.at("rootfs") },
        "hostname": record.hostname,
        "process": {
            "terminal": options.tty,
            "user": { "uid": user.uid, "gid": user.gid, "additionalGids": user.groups },
            "args": record.args,
            "env": SETUP_ENVIRONMENT,
            "cwd": "/",
            "oomScoreAdj": host.container_oom_score_adj(options.tuning.oom_score_adj),
        },
        "annotations": { BOUNDING: bounding.join(" "), KEYRING: keyring },
        "mounts": mounts(record, dir, host, trees),
        "linux": {
            "cgroupsPath": record.cgroup,
            "namespaces": namespaces,
            // A host without cgroups gets no resource settings. Otherwise libcontainer would try to filter devices, and fail.
            "resources": (host.cgroups != Cgroups::None).then(|| resources(&record.resources, &options.tuning, host)),
            "devices": chosen().collect::<Vec<_>>(),
            "maskedPaths": MASKED,
            "readonlyPaths": read_only(record, cgroup::read_only_paths(host.cgroups), trees),
            "sysctl": sysctls(record, host),
        },
    });
    if options.privileged {
        let linux = &mut spec["linux"];
        for protection in ["maskedPaths", "readonlyPaths"] {
            linux[protection] = Value::Null;
        }
        if host.cgroups != Cgroups::None {
            linux["resources"]["devices"] = json!([{ "allow": true, "access": "rwm" }]);
        }
        linux["devices"] = devices::of_host(&host.devices).into_iter().chain(chosen()).collect();
    }
    spec
}

/// The container's sysctls. By default, programs of any user can bind all ports and ping. The container has its own
/// network namespace, so this does not affect others.
fn sysctls(record: &Record, host: &HostSupport) -> BTreeMap<String, String> {
    let usual = [
        ("net.ipv4.ip_unprivileged_port_start", "0".to_owned()),
        ("net.ipv4.ping_group_range", format!("0 {}", host.ids.last_pinging_group())),
    ];
    let usual = usual.into_iter().filter(|_| !record.options.host_network);
    let own = record.options.tuning.sysctls.clone();
    usual.map(|(name, value)| (name.to_owned(), value)).chain(own).collect()
}

fn mounts(record: &Record, dir: &Dir, host: &HostSupport, trees: &Trees) -> Vec<Value> {
    let access = if record.options.privileged { "rw" } else { "ro" };
    let mount = |destination: &str, kind: &str, options: &[&str]| json!({ "destination": destination, "type": kind, "source": kind, "options": options });
    let other_shm = |source: &Path| json!({ "destination": SHM, "type": "bind", "source": source, "options": ["rbind", "rprivate"] });
    let mut terminals = vec!["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620"];
    if host.ids.have_group(TTY) {
        terminals.push("gid=5");
    }
    let shm = match record.options.tuning.shm_bytes {
        0 => "size=65536k".to_owned(),
        bytes => format!("size={bytes}"),
    };
    let mut out = vec![
        mount("/proc", "proc", &["nosuid", "noexec", "nodev"]),
        mount("/dev", "tmpfs", &["nosuid", "strictatime", "mode=755", "size=65536k"]),
        mount("/dev/pts", "devpts", &terminals),
        mount(SHM, "tmpfs", &["nosuid", "noexec", "nodev", "mode=1777", &shm]),
        mount("/dev/mqueue", "mqueue", &["nosuid", "noexec", "nodev"]),
        mount("/sys", "sysfs", &["nosuid", "noexec", "nodev", access]),
    ];
    if host.cgroups != Cgroups::None {
        out.push(mount("/sys/fs/cgroup", "cgroup", &["nosuid", "noexec", "nodev", "relatime", access]));
    }
    if record.options.ipc_of.is_some() {
        out.retain(|usual| usual["destination"] != SHM);
        out.push(other_shm(&dir.at(SHARED_SHM)));
    } else if record.options.tuning.host.ipc && Path::new(SHM).is_dir() {
        out.retain(|usual| usual["destination"] != SHM);
        out.push(other_shm(Path::new(SHM)));
    }
    // A mount of the user replaces these. libcontainer needs the others, so it only covers them.
    for replaced in [SHM, "/dev/mqueue", cgroup::ROOT].into_iter().filter(|path| trees.has(Path::new(path))) {
        out.retain(|usual| usual["destination"] != replaced);
    }
    out
}

/// The cgroup paths to make read-only. Those that the user mounts are left out: an init system in a container writes to them.
/// The tmpfs that holds the hierarchies stays writable if it needs a mount point.
fn read_only(record: &Record, cgroups: Vec<PathBuf>, trees: &Trees) -> Vec<PathBuf> {
    let is_users = |path: &PathBuf| {
        record.options.mounts.iter().any(|mount| path.starts_with(&mount.target))
            || (path == Path::new(cgroup::ROOT) && trees.targets().any(|target| target.starts_with(path)))
    };
    READONLY.iter().map(PathBuf::from).chain(cgroups.into_iter().filter(|path| !is_users(path))).collect()
}

fn resources(wanted: &Resources, tuning: &Tuning, host: &HostSupport) -> Value {
    let mut out = limits(wanted, host.limits_pids);
    if let Some(cores) = &tuning.cpuset {
        out["cpu"]["cpus"] = json!(cores);
    }
    if let Some(shares) = tuning.cpu_shares {
        out["cpu"]["shares"] = json!(shares);
    }
    let allowed = host.devices.iter().map(Node::allowed);
    out["devices"] = [json!({ "allow": false, "access": "rwm" })].into_iter().chain(allowed).collect();
    out
}

fn limits(wanted: &Resources, limits_pids: bool) -> Value {
    let mut out = json!({});
    if wanted.limits.memory_bytes > 0 {
        out["memory"] = json!({ "limit": i64::try_from(wanted.limits.memory_bytes).unwrap_or(i64::MAX) });
    }
    if wanted.limits.nano_cpus > 0 {
        // A billion nano CPUs are one core, which is a whole period. In u128, no number of cores overflows.
        let quota = u128::from(wanted.limits.nano_cpus) * u128::from(CPU_PERIOD) / 1_000_000_000;
        let quota = i64::try_from(quota.max(u128::from(CPU_QUOTA_MIN))).unwrap_or(i64::MAX);
        out["cpu"] = json!({ "quota": quota, "period": CPU_PERIOD });
    }
    // If the user sets a limit that this host cannot enforce, the start fails.
    if wanted.pids_limit > 0 || limits_pids {
        let limit = if wanted.pids_limit > 0 { wanted.pids_limit } else { PIDS_LIMIT_DEFAULT };
        // -1 means no limit.
        out["pids"] = json!({ "limit": i64::try_from(limit).unwrap_or(-1) });
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::service::Amount;

    #[test]
    fn only_limits_that_are_set_are_specified() {
        let none = limits(&Resources::default(), false);
        assert!(none.get("memory").is_none() && none.get("cpu").is_none() && none.get("pids").is_none());
        assert_eq!(limits(&Resources::default(), true)["pids"], json!({ "limit": PIDS_LIMIT_DEFAULT }));
        let unlimited = Resources { pids_limit: Resources::PIDS_UNLIMITED, ..Resources::default() };
        assert_eq!(limits(&unlimited, true)["pids"], json!({ "limit": -1 }));

        let amount = Amount { nano_cpus: 1_500_000_000, memory_bytes: 64 << 20 };
        let some = limits(&Resources { limits: amount, pids_limit: 7, ..Resources::default() }, true);
        assert_eq!(some["cpu"], json!({ "quota": 150_000, "period": 100_000 }));
        assert_eq!(some["memory"], json!({ "limit": 67_108_864 }));
        assert_eq!(some["pids"], json!({ "limit": 7 }));
    }

    #[test]
    fn capabilities_are_found_in_the_files_of_every_build() {
        let today = json!({ "annotations": { BOUNDING: "CAP_CHOWN CAP_KILL" }, "process": {} });
        let before = json!({ "process": { "capabilities": { "bounding": ["CAP_CHOWN", "CAP_KILL"], "ambient": [] } } });
        for config in [today, before] {
            assert_eq!(bounding_in(&config), ["CAP_CHOWN", "CAP_KILL"], "{config}");
        }
        assert!(bounding_in(&json!({ "annotations": { BOUNDING: "" } })).is_empty());
    }

    #[test]
    fn a_tiny_cpu_limit_is_raised_to_the_kernels_minimum() {
        let amount = Amount { nano_cpus: 1, memory_bytes: 0 };
        assert_eq!(limits(&Resources { limits: amount, ..Resources::default() }, true)["cpu"]["quota"], 1_000);
    }
}
