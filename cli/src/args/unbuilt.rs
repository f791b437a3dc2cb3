//! Docker's flags and commands that Shoal does not support yet. Each gets a sentence instead of clap's "unexpected
//! argument".

use clap::error::{ContextKind, ContextValue, ErrorKind};

const NO_BUILDER: &str = "Shoal has no builder: 'shoal up' runs docker, podman or buildah, and 'shoal image upload' sends what they have built";

/// Why a build without the feature `host` lacks a command.
#[cfg(not(feature = "host"))]
pub(crate) const ONLY_A_CLIENT: &str = "this build of shoal is only a client: run the command on a host";

const NETWORK_OPTIONS: &str =
    "only 'network create' has this flag: 'network update' has --encrypted, --host-access and --mtu";

const CSI: &str = "volumes of CSI plugins are not supported: use NFS or CIFS with --opt";

/// Docker's flags, with what to use instead.
const FLAGS: &[(&str, &str)] = &[
    ("--isolation", "Windows containers are not supported"),
    ("--credential-spec", "Windows containers are not supported"),
    ("--memory-swappiness", "the hosts' setting applies: see --memory-swap"),
    ("--filter", "filters are not supported yet: use --format json and jq"),
    ("-f", "filters are not supported yet: use --format json and jq"),
    ("--details", "details of log drivers are not supported yet"),
    ("--pretty", "use 'shoal inspect --pretty', or --format pretty"),
    ("--config-from", "configuration-only networks are not supported yet"),
    ("--config-only", "configuration-only networks are not supported yet"),
    ("--ingress", "Shoal has no ingress network: every host answers on the published ports of services"),
    ("--ipam-driver", "IPAM drivers are not supported yet: the managers assign addresses"),
    ("--ipam-opt", "IPAM drivers are not supported yet"),
    ("--ipv4", "every network has IPv4"),
    ("--cert-expiry", "the lifetime of certificates cannot be changed yet"),
    ("--dispatcher-heartbeat", "the heartbeat interval cannot be changed yet"),
    ("--external-ca", "external CAs are not supported yet: Shoal creates its own CA"),
    ("--listen-addr", "set the listening address when you start the daemon: see shoal daemon --help"),
    ("--data-path-addr", "VXLAN uses the advertised address: see --advertise-addr"),
    ("--max-snapshots", "the number of snapshots cannot be changed yet"),
    ("--snapshot-interval", "the snapshot interval cannot be changed yet"),
    ("--driver-opt", "only the network itself has options: see 'network create --opt'"),
    ("--link-local-ip", "additional link-local addresses are not supported"),
    ("--host", "in Shoal, --host selects the daemon: use --add-host"),
    ("--context", "put it before the command: shoal --context NAME …"),
    ("--no-trunc", "nothing is shortened here"),
    ("--signal", "set the signal with --stop-signal when you create the container, or use 'shoal kill --signal'"),
    ("--size", "use 'shoal system df --verbose'"),
    ("--until", "only the logs of a container support this flag: use --since and --tail"),
    ("--all", "not supported here: see --help"),
    ("--tree", "there is no tree view: each image is one row"),
    ("--checkpoint", "checkpoints are not supported"),
    ("--checkpoint-dir", "checkpoints are not supported"),
    ("--all-tags", "pull one tag at a time"),
    ("-a", "not supported here: see --help"),
    ("--disable-content-trust", "content trust is not supported yet: use a digest, as in web@sha256:…"),
    ("--platform", "only pull, run and create support this flag: a task runs the image for its host's platform"),
    ("--message", "commit messages of images are not supported yet"),
    ("-m", "commit messages of images are not supported yet"),
    ("--digests", "digests are not listed yet"),
    ("--no-prune", "layers that no image uses are always removed"),
];

/// Docker's flags of `run` and `create` that mean something else there than for services.
const RUN_FLAGS: &[(&str, &str)] = &[
    ("--annotation", "annotations are not supported: use --label"),
    (
        "--attach",
        "streams cannot be selected: -i connects stdin; stdout and stderr are always shown unless -d is given",
    ),
    ("-a", "streams cannot be selected: -i connects stdin; stdout and stderr are always shown unless -d is given"),
    ("--blkio-weight", "limits of block devices are not supported"),
    ("--blkio-weight-device", "limits of block devices are not supported"),
    ("--cgroup-parent", "set it for all containers of a host: see shoal daemon --help"),
    ("--cgroupns", "each container has its own cgroup namespace"),
    ("--cpu-count", "Windows containers are not supported: see --cpus"),
    ("--cpu-percent", "Windows containers are not supported: see --cpus"),
    ("--cpu-period", "CPU periods are not supported: see --cpus"),
    ("--cpu-quota", "CPU quotas are not supported: see --cpus"),
    ("--cpu-rt-period", "real-time limits are not supported: see --cpus"),
    ("--cpu-rt-runtime", "real-time limits are not supported: see --cpus"),
    ("--cpuset-mems", "binding to memory nodes is not supported: see --memory"),
    ("--device-cgroup-rule", "device rules are not supported: --privileged gives access to all devices"),
    ("--device-read-bps", "limits of block devices are not supported"),
    ("--device-read-iops", "limits of block devices are not supported"),
    ("--device-write-bps", "limits of block devices are not supported"),
    ("--device-write-iops", "limits of block devices are not supported"),
    ("--domainname", "NIS domain names are not supported: set a full name with --hostname, such as db.example.com"),
    ("--gpus", "pass their device files with --device"),
    ("--io-maxbandwidth", "Windows containers are not supported"),
    ("--io-maxiops", "Windows containers are not supported"),
    ("--kernel-memory", "limits of kernel memory are not supported: see --memory"),
    ("--link-local-ip", "additional link-local addresses are not supported"),
    ("--memory-swappiness", "the host's setting applies: see --memory-swap"),
    ("--memory-reservation", "soft limits are not supported: see --memory"),
    ("--oom-kill-disable", "disabling the OOM killer is not supported: see --memory"),
    ("--runtime", "other runtimes are not supported: Shoal has its own"),
    ("--storage-opt", "limits of root file systems are not supported"),
    ("--use-api-socket", "use --volume /var/run/docker.sock:/var/run/docker.sock"),
    ("--userns", "user namespaces of containers are not supported yet"),
    ("--uts", "shared UTS namespaces are not supported: each container has its own"),
    ("--volume-driver", "volume plugins are not supported: see volume-opt of --mount"),
];

const VOLUME_FLAGS: &[(&str, &str)] = &[
    ("--availability", CSI),
    ("--cluster", CSI),
    ("--group", CSI),
    ("--limit-bytes", CSI),
    ("--required-bytes", CSI),
    ("--scope", CSI),
    ("--secret", CSI),
    ("--sharing", CSI),
    ("--topology-preferred", CSI),
    ("--topology-required", CSI),
    ("--type", CSI),
];

const NO_LOGS: &str = "up shows no logs: follow them with 'shoal compose logs -f'";
const NO_ABORT: &str =
    "up does not wait for containers to end: 'shoal compose run SERVICE' runs one, and exits with its status";
const NO_WATCH: &str = "up watches no files: run 'shoal up' after an edit";
const STOP_TIME: &str = "the time in which a container has to stop is the service's `stop_grace_period`";

const UP_FLAGS: &[(&str, &str)] = &[
    ("--abort-on-container-exit", NO_ABORT),
    ("--abort-on-container-failure", NO_ABORT),
    ("--attach", NO_LOGS),
    ("--attach-dependencies", NO_LOGS),
    ("--exit-code-from", NO_ABORT),
    (
        "--no-build",
        "up always builds, and a cached build changes nothing: to deploy a finished image, leave out `build`",
    ),
    ("--no-recreate", "'shoal compose start' starts what is stopped, and applies no change of the file"),
    ("--no-start", "up starts what it deploys: use --scale SERVICE=0, or --dry-run to see what would change"),
    ("-t", STOP_TIME),
    ("--watch", NO_WATCH),
    ("-w", NO_WATCH),
];

/// Unsupported flags whose advice depends on the command, keyed by the command's first word.
const FLAGS_OF: &[(&str, &[(&str, &str)])] = &[
    ("run", RUN_FLAGS),
    ("create", RUN_FLAGS),
    ("volume", VOLUME_FLAGS),
    ("up", UP_FLAGS),
    ("compose", UP_FLAGS),
    ("context", &[("--docker", "give the endpoints as arguments: shoal context create NAME ssh://HOST")]),
    ("network", &[("--opt", NETWORK_OPTIONS), ("-o", NETWORK_OPTIONS)]),
    ("rm", &[("--link", "remove the container that has the link")]),
    ("secret", &[("--driver", "plugins for secrets are not supported: give the content")]),
];

/// Docker's commands that Shoal does not support yet.
const VERBS: &[(&str, &str)] = &[
    // These are commands for images.
    ("push", "pushing images is not supported: 'shoal image upload' sends an image to the cluster"),
    ("build", NO_BUILDER),
    (
        "commit",
        "creating images from containers is not supported yet: build elsewhere, then pull the image or use \
         'shoal image load'",
    ),
    ("diff", "listing a container's changed files is not supported yet"),
    ("export", "exporting file systems is not supported yet: use 'shoal cp CONTAINER:/. -'"),
    ("prune", "use 'shoal system prune', or the 'prune' of container, image, network or volume"),
    ("volume update", CSI),
    ("address update", "remove the address, and create it again"),
    ("swarm ca", "use 'shoal ca rotate' or 'shoal ca status'"),
    ("update", "changing a container's limits is not supported yet: remove the container, and run it again"),
    ("buildx", NO_BUILDER),
    ("builder", NO_BUILDER),
    ("bake", NO_BUILDER),
    ("checkpoint", "checkpoints are not supported"),
    ("manifest", "manifests are not supported: Shoal pulls the image for the host's platform"),
    ("plugin", "plugins are not supported"),
    ("search", "searching registries is not supported: name the image"),
    ("trust", "content trust is not supported: use a digest, as in web@sha256:…"),
    ("history", "image histories are not supported yet"),
    ("compose build", "'shoal up' builds the images"),
    ("compose pull", "'shoal up --resolve-image always' deploys what the tags mean now"),
    #[cfg(not(feature = "host"))]
    ("daemon", ONLY_A_CLIENT),
    #[cfg(not(feature = "host"))]
    ("lab", ONLY_A_CLIENT),
];

/// The command's verb, without a preceding `container`.
pub(crate) fn verb(line: impl IntoIterator<Item = String>) -> Option<String> {
    let mut words = line.into_iter().skip(1);
    while let Some(word) = words.next() {
        match word.as_str() {
            "-H" | "--host" | "--socket" | "--context" => drop(words.next()),
            "container" => {}
            flag if flag.starts_with('-') => {}
            _ => return Some(word),
        }
    }
    None
}

/// The flags that this command does not support, with what to use instead.
fn flags(verb: &str) -> Vec<(&'static str, &'static str)> {
    let own = FLAGS_OF.iter().filter(|(of, _)| *of == verb).flat_map(|(_, flags)| *flags);
    own.chain(FLAGS).copied().collect()
}

/// Returns the word that clap has rejected and an explanation, if Docker knows that word.
pub(crate) fn sentence(e: &clap::Error, verb: Option<&str>) -> Option<String> {
    let text = |kind| if let Some(ContextValue::String(text)) = e.get(kind) { text.as_str() } else { "" };
    let has_seconds = text(ContextKind::InvalidArg).starts_with("--timeout")
        && text(ContextKind::InvalidValue).parse::<u32>().is_ok();
    if has_seconds && matches!(verb, Some("up" | "compose")) {
        return Some(format!("--timeout: here it limits the wait, and needs a unit, as in 5m; {STOP_TIME}"));
    }
    let (kind, table) = match e.kind() {
        ErrorKind::UnknownArgument => (ContextKind::InvalidArg, flags(verb.unwrap_or_default())),
        ErrorKind::InvalidSubcommand => (ContextKind::InvalidSubcommand, VERBS.to_vec()),
        _ => return None,
    };
    let Some(ContextValue::String(given)) = e.get(kind) else { return None };
    // clap includes a value that was attached with `=`: `--publish=80:80`.
    let name = given.split('=').next().unwrap_or(given);
    let find = |name: &str| table.iter().find(|(known, _)| *known == name);
    let of_group = verb.and_then(|group| find(&format!("{group} {name}")));
    // `update` alone is a command for containers.
    let is_foreign = name == "update" && verb.is_some_and(|group| !["update", "container"].contains(&group));
    of_group.or_else(|| find(name).filter(|_| !is_foreign)).map(|(known, why)| format!("{known}: {why}"))
}

#[cfg(test)]
mod guide;

#[cfg(test)]
mod tests {
    use super::super::Cli;
    use super::*;
    use clap::Parser;

    fn said(line: &str) -> String {
        let e = Cli::try_parse_from(line.split(' ')).expect_err("not built");
        sentence(&e, verb(line.split(' ').map(str::to_owned)).as_deref())
            .unwrap_or_else(|| panic!("no sentence for {line}: {e}"))
    }

    #[test]
    fn unsupported_docker_flags_and_commands_are_explained() {
        for (line, part) in [
            ("shoal run --memory-swappiness 1 busybox", "see --memory-swap"),
            ("shoal service create --isolation hyperv nginx", "Windows"),
            ("shoal network create --ipv4=false --ipv6 n", "every network has IPv4"),
            ("shoal network update --opt encrypted n", "has --encrypted"),
            ("shoal export a", "shoal cp"),
            ("shoal container commit a", "not supported yet"),
        ] {
            assert!(said(line).contains(part), "{line}: {}", said(line));
        }
    }

    #[test]
    fn a_command_of_a_group_has_its_own_sentence() {
        assert!(said("shoal swarm ca").starts_with("swarm ca: use 'shoal ca rotate'"));
        assert_eq!(said("shoal volume update v"), format!("volume update: {CSI}"));
    }

    #[test]
    fn nothing_that_is_supported_is_called_unsupported() {
        use clap::CommandFactory;
        let cli = Cli::command();
        let service = cli.find_subcommand("service").expect("there is one");
        for verb in ["create", "update"] {
            let command = service.find_subcommand(verb).expect("there is one");
            for long in command.get_arguments().filter_map(|a| a.get_long()) {
                assert!(!FLAGS.iter().any(|(f, _)| *f == format!("--{long}")), "{verb} --{long}");
            }
        }
        for (verb, _) in VERBS {
            assert!(cli.find_subcommand(verb).is_none(), "{verb}");
        }
    }
}
