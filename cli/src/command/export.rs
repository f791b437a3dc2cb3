//! `network export`: what another container runtime of this host needs to use one of Shoal's networks.

use shoal_client::{DEFAULT_SOCKET, endpoint::Endpoint, networks};
use shoal_flags::args::network::Export;
use shoal_guest::cni;
use shoal_proto::pb;
use std::{
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use crate::{
    connection::{Choice, Connection},
    failure::Failure,
    out,
};

/// Where runtimes look for networks.
const CNI_NETWORKS: &str = "/etc/cni/net.d";
/// Where runtimes look for CNI plugins. Debian's packages use the second directory.
const CNI_PLUGINS: [&str; 2] = ["/opt/cni/bin", "/usr/lib/cni"];
/// Where Podman 5 looks for plugins.
const PODMAN_PLUGINS: [&str; 1] = ["/usr/lib/netavark"];
/// The plugin's file name in each of these directories.
const PLUGIN: &str = "shoal";
/// Under this file name, the program acts as an IPAM plugin: it gives addresses to the links of other CNI plugins.
const IPAM_PLUGIN: &str = "shoal-ipam";

pub(super) async fn run(daemon: &Connection, a: &Export) -> Result<(), Failure> {
    let Choice::Endpoint(Endpoint::Unix(socket)) = daemon.choice()? else {
        return Err(Failure::usage("network export is for the runtimes of one host: run it there, without a context"));
    };
    let found = networks::list(&daemon.client().await?, std::slice::from_ref(&a.network), "").await?;
    let network = found.into_iter().next().unwrap_or_default();
    let spec = network.spec.clone().unwrap_or_default();
    refuse_closed(&spec)?;
    let socket = socket.to_str().filter(|socket| *socket != DEFAULT_SOCKET);
    match a.runtime.as_str() {
        "cni" => {
            out::warnings(lacks_host_access(&spec).as_slice());
            let list = cni::conflist(&spec.name, &spec.name, socket);
            if !a.write {
                return out::line(list);
            }
            install(&CNI_PLUGINS, &[PLUGIN, IPAM_PLUGIN])?;
            // This file is written last, because a runtime uses the network as soon as it exists.
            let file = Path::new(CNI_NETWORKS).join(format!("{}.conflist", spec.name));
            fs::create_dir_all(CNI_NETWORKS).and_then(|()| fs::write(&file, list + "\n")).map_err(at(&file))?;
            out::line(file.display().to_string())
        }
        "docker" => {
            if a.write {
                return Err(Failure::usage(
                    "write: run the printed command instead, after the daemon has docker-plugin",
                ));
            }
            if spec.driver == "macvlan" {
                return Err(Failure::usage(shoal_common::guest::NO_MOVED_MACVLAN));
            }
            let has_v6 = network.subnets.iter().any(|subnet| subnet.subnet.contains(':'));
            let subnets = network.subnets.iter().map(|s| format!(" --subnet {} --gateway {}", s.subnet, s.gateway));
            let subnets = has_v6.then(|| " --ipv6".to_owned()).into_iter().chain(subnets).collect::<String>();
            let name = &spec.name;
            out::line(format!(
                "docker network create -d {PLUGIN} -o network={name} --ipam-driver {PLUGIN} --ipam-opt \
                 network={name}{subnets} {name}"
            ))
        }
        _ => {
            if a.write {
                install(&PODMAN_PLUGINS, &[PLUGIN])?;
            }
            let socket = socket.map(|socket| format!(" --opt socket={socket}")).unwrap_or_default();
            out::line(format!("podman network create --driver {PLUGIN}{socket} {}", spec.name))
        }
    }
}

fn lacks_host_access(spec: &pb::NetworkSpec) -> Option<String> {
    let name = &spec.name;
    let remedy = match spec.driver.as_str() {
        "overlay" if spec.host_access => return None,
        "overlay" if !spec.internal => format!("run 'shoal network update --host-access {name}'"),
        "overlay" | "macvlan" => "use an overlay with --opt host-access".to_owned(),
        _ => return None,
    };
    Some(format!(
        "a host cannot reach its containers on {name}, so the probes and Services of Kubernetes and the tasks of Mesos fail; \
         for them, {remedy}"
    ))
}

fn refuse_closed(spec: &pb::NetworkSpec) -> Result<(), Failure> {
    if spec.attachable || spec.driver != "overlay" {
        return Ok(());
    }
    let name = &spec.name;
    Err(Failure::usage(format!(
        "network {name} is not attachable: run 'shoal network update --attachable {name}' to use it elsewhere"
    )))
}

/// Links this program into each of the directories that exists. If none exists, it creates the first one.
fn install(directories: &[&str], names: &[&str]) -> Result<(), Failure> {
    let program = std::env::current_exe()?;
    let exist: Vec<&&str> = directories.iter().filter(|directory| Path::new(directory).is_dir()).collect();
    for directory in if exist.is_empty() { directories.iter().take(1).collect() } else { exist } {
        for name in names {
            let link = Path::new(directory).join(name);
            let linked = fs::create_dir_all(directory).and_then(|()| replace(&link, &program));
            linked.map_err(at(&link))?;
        }
    }
    Ok(())
}

fn replace(link: &PathBuf, target: &Path) -> io::Result<()> {
    match fs::remove_file(link) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    symlink(target, link)
}

fn at(path: &Path) -> impl Fn(io::Error) -> Failure {
    let path = path.display().to_string();
    move |error| Failure::from(io::Error::new(error.kind(), format!("cannot write {path}: {error}")))
}
