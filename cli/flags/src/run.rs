//! Turns `run` and `create` into a spec.

use shoal_common::{
    NetworkId,
    container::{Kind, RestartMode},
    gateway::{self, Exit},
    port::Protocol,
    service::{ContainerSpec, Mount, MountSource, Privileges, Terminal},
};
use shoal_docker::host::name;
use shoal_proto::pb;
use std::collections::BTreeSet;
use std::path::Path;

use crate::Usage;
use crate::{
    args::container::Create,
    env, map, mounts,
    networking::{Joined, check, joined, link, published, resolving},
    ports,
};

/// The spec, and warnings for the user.
#[derive(Debug)]
pub struct Asked {
    pub spec: pb::RunSpec,
    pub notes: Vec<String>,
}

/// `exposed` lists the ports that the image exposes, such as `80/tcp`. Only `--publish-all` uses them.
pub fn run(c: &Create, exposed: &[String], random: u64) -> Result<Asked, Usage> {
    let mut notes = Vec::new();
    let Joined { stack, of, networks } = match &c.pod {
        Some(pod) => Joined::of(pod),
        None => joined(&c.networking)?,
    };
    let mut exposes = Vec::new();
    for text in &c.expose {
        exposes.extend(ports::exposed(text)?);
    }
    let mut ports = published(&c.networking)?;
    if c.publish_all {
        let known: BTreeSet<(u32, String)> = ports.iter().map(|p| (p.container_port, p.protocol.clone())).collect();
        let mut more = exposes.clone();
        for text in exposed {
            more.extend(ports::exposed(text)?);
        }
        more.sort_by_key(|p| (p.container_port, p.protocol.clone()));
        more.dedup();
        ports.extend(more.into_iter().filter(|p| !known.contains(&(p.container_port, p.protocol.clone()))));
    }
    if matches!(stack, "host" | "none") && !ports.is_empty() {
        notes.push(format!("published ports are discarded when using {stack} network mode"));
        ports.clear();
    }
    if stack == "own" {
        notes.extend(crate::hides_a_public_name(c.hostname.as_deref()));
    }
    if !c.link.is_empty() {
        notes.push(
            "--link is deprecated: put the containers on a network, where they reach each other by name".to_owned(),
        );
    }
    let mut container = container(c)?;
    mounts::name_anonymous(&mut container.mounts, random)?;
    let spec = pb::RunSpec {
        name: c.name.as_ref().map_or_else(|| name::name(random), ToString::to_string),
        container: Some(container.into()),
        resources: Some(pb::Resources {
            limits: Some(pb::Amount { nano_cpus: c.cpus.unwrap_or(0), memory_bytes: c.memory.unwrap_or(0) }),
            reservations: None,
            pids_limit: c.pids_limit.unwrap_or(0),
        }),
        stack: stack.to_owned(),
        stack_of: of,
        ipc_of: c.tuning.single.ipc_of().unwrap_or_default().to_owned(),
        kind: Kind::Container.to_string(),
        networks,
        ports,
        restart: c.restart.to_string(),
        auto_remove: c.rm,
        links: c.link.iter().map(|text| link(text)).collect(),
        exposed: exposes.iter().map(|p| format!("{}/{}", p.container_port, p.protocol)).collect(),
    };
    if c.rm && c.restart != RestartMode::No {
        return Err(Usage::new(
            "rm: a container that is removed when it ends cannot be restarted: leave out --rm or --restart",
        ));
    }
    check(&spec)?;
    Ok(Asked { spec, notes })
}

pub fn container(c: &Create) -> Result<ContainerSpec, Usage> {
    let mut labels = env::labels(&c.label_file)?;
    labels.extend(map(&c.label));
    let mut spec = ContainerSpec {
        image: c.program.image().to_owned(),
        entrypoint: c.entrypoint.clone().map(|words| words.0),
        args: c.program.command().to_vec(),
        env: env::collect(&c.env_file, &c.env)?,
        hostname: c.hostname.clone(),
        workdir: c.workdir.clone(),
        user: c.user.clone(),
        labels,
        stop_grace: c.stop_timeout.map_or(ContainerSpec::DEFAULT_STOP_GRACE, std::time::Duration::from_secs),
        terminal: Terminal { tty: c.tty, stdin: c.interactive },
        mounts: mounts::all(&c.volume, &c.mount, &c.tmpfs)?,
        privileges: Privileges {
            privileged: c.privileged,
            cap_add: c.cap_add.clone(),
            cap_drop: c.cap_drop.clone(),
            read_only: c.read_only,
        },
        stop_signal: c.stop_signal.clone(),
        tuning: c.tuning.spec(&c.group_add)?,
        ..resolving(&c.networking)?
    };
    c.health.apply(&mut spec.health)?;
    Ok(spec)
}

/// Parses `CONTAINER[:ro|rw]`. `rw` does not make a read-only mount writable.
pub fn volumes_from(text: &str) -> Result<(&str, bool), Usage> {
    match text.split_once(':') {
        None => Ok((text, false)),
        Some((name, mode @ ("ro" | "rw"))) => Ok((name, mode == "ro")),
        Some(_) => Err(Usage::new(format!("volumes-from: {text:?} is invalid: expected CONTAINER[:ro|rw]"))),
    }
}

/// Adds the volumes and binds of another container, unless the spec has its own at their paths.
pub fn mount_volumes_of(spec: &mut pb::RunSpec, other: pb::RunSpec, read_only: bool) {
    let own = &mut spec.container.get_or_insert_default().mounts;
    for mount in other.container.into_iter().flat_map(|other| other.mounts).filter(|mount| mount.r#type != "tmpfs") {
        if own.iter().all(|own| Path::new(&own.target) != Path::new(&mount.target)) {
            // The shared mount is not anonymous, or removing this container would remove the other one's volume.
            own.push(pb::Mount { anonymous: false, read_only: read_only || mount.read_only, ..mount });
        }
    }
}

/// Adds an anonymous volume for each path that the image declares, unless the spec has a mount there.
pub fn mount_image_volumes(spec: &mut pb::RunSpec, declared: &[String], random: u64) {
    let own = &mut spec.container.get_or_insert_default().mounts;
    for (n, path) in declared.iter().map(|path| Path::new("/").join(path)).enumerate() {
        if own.iter().all(|own| Path::new(&own.target) != path) {
            let mount = Mount::new(MountSource::of_each_task(), path.display().to_string());
            own.push(pb::Mount { source: format!("{random:016x}{n:04x}"), ..mount.into() });
        }
    }
}

/// Fails if the other container has a volume that only its image declares. [`mount_volumes_of`] cannot share such a
/// volume, so a backup of its path would be empty.
pub fn refuse_image_volumes(spec: &pb::RunSpec, other: &str, image: &pb::InspectImageReply) -> Result<(), Usage> {
    let mounts = || spec.container.iter().flat_map(|container| &container.mounts);
    let is_mounted = |path: &String| mounts().any(|mount| Path::new(&mount.target) == Path::new("/").join(path));
    match image.volumes.iter().find(|path| !is_mounted(path)) {
        Some(path) => Err(Usage::new(format!(
            "volumes-from: the volume at {path} is declared only by the image of {other}, and cannot be shared: copy \
             it with 'shoal cp {other}:{path} .', or go without it by adding -v {path}"
        ))),
        None => Ok(()),
    }
}

/// Returns a warning if published ports cannot reach the container. That happens if all its networks are internal or
/// macvlans.
pub fn unreached(spec: &pb::RunSpec, known: &[pb::Network]) -> Option<String> {
    let is = |n: &&pb::Network, text: &str| {
        NetworkId(n.id).to_string() == text || n.spec.as_ref().is_some_and(|s| s.name == text)
    };
    let mut wanted: Vec<_> = spec.networks.iter().collect();
    wanted.sort_by_key(|a| std::cmp::Reverse(a.gw_priority));
    let find = |a: &pb::Attachment| known.iter().find(|n| is(n, &a.network)).and_then(|n| n.spec.as_ref());
    // Give no warning if a network is unknown: it may have a default route.
    let on: Vec<&pb::NetworkSpec> = wanted.into_iter().map(find).collect::<Option<_>>()?;
    let exits = || on.iter().map(|n| (n, Exit::of(n.internal, n.driver == "macvlan")));
    let (network, why) = match gateway::default_route(exits()) {
        _ if gateway::of_ports(exits()).is_some() => return None,
        Some((n, _)) => (n, "is macvlan: use the container's own address there"),
        None => (on.first()?, "is internal: it takes no connections from outside"),
    };
    let ports: Vec<String> = spec.ports.iter().map(|p| format!("{}/{}", p.container_port, p.protocol)).collect();
    let (ports, name) = (ports.join(", "), &network.name);
    (!ports.is_empty()).then(|| format!("-p has no effect on {ports}: network {name} {why}"))
}

/// Fails if there is no command to run. As in Docker, `--entrypoint` also drops the image's command.
pub fn refuse_without_command(c: &Create, image: &pb::InspectImageReply) -> Result<(), Usage> {
    let (entrypoint, command) = match &c.entrypoint {
        Some(own) => (&own.0, &[][..]),
        None => (&image.entrypoint, &image.cmd[..]),
    };
    let command = if c.program.command().is_empty() { command } else { c.program.command() };
    match entrypoint.iter().chain(command).next() {
        Some(program) if !program.is_empty() => Ok(()),
        Some(_) | None => Err(Usage::new(format!(
            "no command specified: give one after the image, as in {} COMMAND",
            c.program.image()
        ))),
    }
}

/// Parses `80/tcp`, or 80 alone.
pub fn port_and_protocol(text: &str) -> Result<(u32, String), Usage> {
    let (port, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let bad = || Usage::new(format!("port: {text:?} is invalid: expected PORT[/tcp|udp|sctp]"));
    let protocol: Protocol = protocol.parse().map_err(|_| bad())?;
    Ok((port.parse().map_err(|_| bad())?, protocol.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(line: &str) -> Result<Asked, Usage> {
        run(&crate::parse(line.split(' ')).expect("parses"), &["81/tcp".to_owned()], 7)
    }

    #[test]
    fn the_documents_command_lines_are_understood() {
        let a =
            asked("--name test-container -it --hostname=test-con.example.com --dns=8.8.8.8 ubuntu /bin/bash").unwrap();
        let c = a.spec.container.unwrap();
        assert_eq!((c.hostname.as_deref(), c.dns_servers[0].as_str()), (Some("test-con.example.com"), "8.8.8.8"));
        assert!(a.notes[0].contains("containers there cannot reach the public test-con.example.com"), "{:?}", a.notes);
        assert!(asked("--hostname box busybox").unwrap().notes.is_empty());
        assert!(asked("--hostname a.b --net none busybox").unwrap().notes.is_empty());
        assert!(c.tty && c.stdin && c.args == ["/bin/bash"]);
        let a = asked("--name myweb --link mydb:mydb -P myapp python app.py").unwrap();
        assert_eq!(a.spec.links.len(), 1);
        assert!(a.notes[0].contains("deprecated") && a.spec.ports.len() == 1);
        let a = asked("--expose 80-81/udp web").unwrap();
        assert_eq!((a.spec.exposed, a.spec.ports), (vec!["80/udp".to_owned(), "81/udp".to_owned()], vec![]));
        let a = asked("-it --net net1 --name cont1 busybox sh").unwrap();
        assert_eq!((a.spec.stack.as_str(), a.spec.networks[0].network.as_str()), ("own", "net1"));
    }

    #[test]
    fn a_command_keeps_its_own_flags() {
        let a = asked("-e A=1 image ls -la --rm").unwrap();
        assert_eq!(a.spec.container.unwrap().args, ["ls", "-la", "--rm"]);
        assert!(!a.spec.auto_remove);
    }

    #[test]
    fn a_volume_without_a_name_is_given_one() {
        let a = asked("-v /data -v named:/other --mount type=volume,target=/third web").unwrap();
        let mounts: Vec<_> = a.spec.container.unwrap().mounts.into_iter().map(|m| (m.source, m.anonymous)).collect();
        let anonymous = |n| (format!("0000000000000007{n:04x}"), true);
        assert_eq!(mounts, [anonymous(0), ("named".to_owned(), false), anonymous(1)]);
    }

    #[test]
    fn an_image_without_a_command_is_given_one_or_refused() {
        let image = |entrypoint: &[&str], cmd: &[&str]| {
            let words = |words: &[&str]| words.iter().map(ToString::to_string).collect();
            pb::InspectImageReply { entrypoint: words(entrypoint), cmd: words(cmd), ..Default::default() }
        };
        let (bare, both) = (image(&[], &[]), image(&["/enter"], &["serve"]));
        for (line, image, has_one) in [
            ("web", &bare, false),
            ("web sh", &bare, true),
            ("--entrypoint /sh web", &bare, true),
            ("web", &both, true),
            ("web", &image(&[], &["serve"]), true),
            ("--entrypoint= web", &both, false),
            ("--entrypoint= web sh", &both, true),
        ] {
            let c = crate::parse(line.split(' ')).expect("parses");
            let found = refuse_without_command(&c, image);
            assert_eq!(found.is_ok(), has_one, "{line}: {found:?}");
        }
    }

    #[test]
    fn published_ports_are_discarded_with_the_hosts_network() {
        let a = asked("--network host -p 80:80 web").unwrap();
        assert!(a.spec.ports.is_empty() && a.notes[0].contains("discarded"), "{a:?}");
    }

    #[test]
    fn published_ports_without_effect_give_a_warning() {
        let network = |id, name: &str, driver: &str, internal| {
            let spec = pb::NetworkSpec { name: name.to_owned(), driver: driver.to_owned(), internal, ..<_>::default() };
            pb::Network { id, spec: Some(spec), ..<_>::default() }
        };
        let known = [
            network(1, "blue", "bridge", false),
            network(2, "quiet", "bridge", true),
            network(3, "wire", "macvlan", false),
        ];
        for (line, said) in [
            ("-p 80:80 web", None),
            ("-p 80:80 --network blue --network wire web", None),
            ("-p 80:80 --network quiet --network blue web", None),
            ("-p 80:80 --network nowhere web", None),
            ("--network quiet web", None),
            ("-p 80:80 -p 53:53/udp --network quiet web", Some("80/tcp, 53/udp: network quiet is internal")),
            ("-p 80:80 --network net-3 web", Some("80/tcp: network wire is macvlan")),
            ("-p 80:80 --network blue --network name=wire,gw-priority=1 web", None),
        ] {
            let warning = unreached(&asked(line).unwrap().spec, &known);
            assert_eq!(warning.is_some(), said.is_some(), "{line}: {warning:?}");
            assert!(warning.unwrap_or_default().contains(said.unwrap_or_default()), "{line}");
        }
    }

    #[test]
    fn errors_name_the_wrong_flag() {
        for (line, part) in [
            ("--network host --network blue web", "network"),
            ("--network name=a,speed=9 web", "gw-priority"),
            ("--network a --network b --ip 10.0.0.9 web", "one network"),
            ("--network host --ip 10.0.0.9 web", "\"host\" is invalid with --ip"),
            ("--network none --network-alias db web", "--network-alias"),
            ("--network container:db -p 80 web", "publish"),
            ("--network container:db --ip 10.0.0.5 web", "gets no address of its own"),
            ("-v relative:/x/../y:ro:z web", "volume"),
            ("-v data web", "volume"),
            ("-v relative/path:/data web", "SOURCE is an absolute path on the host or a volume's name"),
            ("-v .:/data web", "SOURCE is an absolute path"),
            ("-v /a:/b:rx web", "volume"),
            ("--mount type=bind,source=/a web", "target"),
            ("--mount type=disk,source=a,target=/b web", "type"),
            ("--add-host nas web", "add-host"),
            ("--add-host nas=[fd00::1 web", "add-host"),
            ("--rm --restart always web", "--rm"),
            ("-p x web", "publish"),
            ("--expose 80-x web", "expose"),
            ("--link db: web", "link"),
            ("--link a:db --link b:db web", "db refers to a already"),
            ("--network host --link db web", "no links on the network host"),
            ("--network none --link db web", "no links on the network none"),
        ] {
            let f = asked(line).expect_err(line);
            assert!(f.message.contains(part), "{line}: {f}");
        }
    }
}
