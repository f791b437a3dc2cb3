//! The command line, as Docker Swarm users know it. Values are parsed here; [`shoal_flags`] turns them into requests.

#![allow(rustdoc::broken_intra_doc_links, reason = "what stands in brackets in a help text is no link")]

#[cfg(test)]
mod fuzz;
pub(crate) mod help;
#[cfg(feature = "host")]
pub(crate) mod lab;
pub(crate) mod shares;
pub(crate) mod unbuilt;

use clap::{Args, Parser, Subcommand};
use shoal_client::endpoint::Endpoint;
use shoal_common::Name;
use shoal_flags::args::{
    Format, address, cluster, compose, container, context, diagnosis, events, image, import, ipam, login, network,
    node, pod, policy, port_forward, registry, route, secret, service, snapshot, stack, system, user, volume,
};
use std::{any::TypeId, time::Duration};

#[derive(Debug, Parser)]
#[command(name = "shoal", version = shoal_common::VERSION, about = "Containers and networks over many hosts", propagate_version = false)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) to: Destination,
    #[command(subcommand)]
    pub(crate) command: Command,
}

// The flags that choose a daemon. They do not use clap's `env`: clap would show the variable as a typed flag in the usage
// line of every error.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct Destination {
    /// The daemon: ssh://USER@HOST:PORT, tls://HOST:PORT with SHOAL_TOKEN, or its socket as PATH or unix:///PATH; overrides the environment variable
    /// SHOAL_HOST [default: that of the current context, else /run/shoal/shoal.sock]
    #[arg(short = 'H', long, visible_alias = "socket", value_parser = endpoint, global = true, help_heading = "Global options")]
    pub(crate) host: Option<Endpoint>,
    /// The context for this command; overrides SHOAL_HOST, SHOAL_CONTEXT and 'shoal context use'
    // Not global: in `run IMAGE --context DIR`, it belongs to the container's program.
    #[arg(id = "context_name", long = "context", value_name = "NAME")]
    pub(crate) context: Option<Name>,
}

#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one")]
pub(crate) enum Command {
    /// Run the daemon of this host
    #[cfg(feature = "host")]
    Daemon(shoal_daemon::Daemon),
    /// Connect stdin and stdout to the daemon of this host; commands on other machines run it through ssh
    #[cfg(feature = "host")]
    DialStdio,
    /// Manage contexts: the clusters that commands on this machine can reach
    #[command(subcommand)]
    Context(context::Context),
    /// Create a cluster with this host as its first manager
    Init(cluster::Init),
    /// Join this host to a cluster, or tell it where a manager is
    Join(cluster::Join),
    /// Print the command with which another host joins
    JoinToken(cluster::JoinToken),
    /// Leave the cluster
    Leave(cluster::Leave),
    /// Unlock this manager after its daemon has started
    Unlock,
    /// Show the key that unlocks managers
    UnlockKey(cluster::UnlockKey),
    /// Save the cluster's state to a file, which has to be kept secret
    Backup(cluster::Backup),
    /// Take snapshots of the volumes of services, and restore them
    #[command(subcommand)]
    Snapshot(snapshot::Snapshot),
    /// Make this host the first manager of a lost cluster, from a backup or from its snapshots
    Restore(cluster::Restore),
    /// Same as init, join, join-token and leave, as in Docker
    #[command(subcommand)]
    Swarm(cluster::Swarm),
    /// Create a cluster over ssh, change its settings, and upgrade it
    #[command(subcommand)]
    Cluster(cluster::Cluster),
    /// Manage users, and what they may do
    #[command(subcommand)]
    User(user::User),
    /// Manage tokens for pipelines, and the other keys of users
    #[command(subcommand)]
    Token(user::Token),
    /// Show the audit log: who changed what, from where, and who was refused
    Audit(user::Audit),
    /// Manage the cluster's certificate authority
    #[command(subcommand)]
    Ca(user::Ca),
    /// Send a real packet or request, and name the first hop that it does not pass
    Trace(diagnosis::Trace),
    /// Show the cluster in one screen: findings, hosts, stacks, routes and snapshots
    Status(diagnosis::Status),
    /// Check all hosts for current and imminent faults, and show remedies
    Doctor(diagnosis::Doctor),
    /// Explain a code of 'doctor' or 'trace'
    Explain(diagnosis::Explain),
    /// Write the state of the cluster to a file for a bug report, without specs and secrets
    Support(diagnosis::Support),
    /// Serve a live page about the cluster on this machine
    Ui(diagnosis::Ui),
    /// Show the state of this host and of its cluster
    Info(Format),
    /// Show versions
    Version(Format),
    /// Manage the cluster's hosts
    #[command(subcommand)]
    Node(node::Node),
    /// Manage networks
    #[command(subcommand)]
    Network(network::Network),
    /// List address pools and addresses, and reserve addresses so that no container gets them
    #[command(subcommand)]
    Ipam(ipam::Ipam),
    /// Manage floating addresses, which fail over to another host when theirs is lost
    #[command(subcommand)]
    Address(address::Address),
    /// Show the names that the hosts serve over HTTP and HTTPS, and their requests
    #[command(subcommand)]
    Route(route::Route),
    /// Derive a network's allow rules from the connections that it has observed
    #[command(subcommand)]
    Policy(policy::Policy),
    /// Manage services
    #[command(subcommand)]
    Service(service::Service),
    /// Log all hosts in at a registry, so that they can pull private images
    Login(login::Login),
    /// Forget the login for a registry
    Logout(login::Logout),
    /// Configure how all hosts reach registries: plain HTTP, certificates, mirrors
    #[command(subcommand)]
    Registry(registry::Registry),
    /// Build, upload and deploy the Compose project of this directory
    Up(stack::Up),
    /// Remove the Compose project of this directory; same as 'compose down'
    Down(compose::ProjectDown),
    /// Manage the Compose project of this directory, with Compose's commands
    Compose(compose::Compose),
    /// Lead a port of this machine to a task of a service, until Ctrl-C
    PortForward(port_forward::PortForward),
    /// Deploy stacks: services, networks, secrets and configs that a Compose file describes
    #[command(subcommand)]
    Stack(stack::Stack),
    /// Manage secrets: files that only the containers of services can read
    #[command(subcommand)]
    Secret(secret::File),
    /// Manage configs, which are files for the containers of services; and check the daemon's configuration
    #[command(subcommand)]
    Config(secret::Config),
    /// Create a container and start it
    Run(Box<container::Run>),
    /// Create a container
    Create(Box<container::Create>),
    /// List containers
    Ps(container::Ps),
    /// Show all details of containers, networks, services, nodes, tasks and images
    Inspect(container::Inspect),
    /// Start containers
    Start(container::Start),
    /// Stop containers
    Stop(container::Stop),
    /// Restart containers
    Restart(container::Stop),
    /// Send a signal to containers
    Kill(container::Kill),
    /// Remove containers
    Rm(container::Rm),
    /// Run a command in a running container
    Exec(container::Exec),
    /// Connect this terminal to a container's main process
    Attach(container::Attach),
    /// Show a container's output
    Logs(container::Logs),
    /// Wait until containers exit, and print their exit codes
    Wait(container::Named),
    /// Show published ports
    Port(container::Port),
    /// Show the CPU, memory and processes that containers use
    Stats(container::Stats),
    /// Show the processes of a container
    Top(container::One),
    /// Rename a container
    Rename(container::Rename),
    /// Freeze all processes of containers
    Pause(container::Named),
    /// Resume the processes of paused containers
    Unpause(container::Named),
    /// Copy files between a container and this machine
    Cp(container::Cp),
    /// Same as run, ps, exec and the other container commands, as in Docker
    #[command(subcommand)]
    Container(container::Container),
    /// Manage pods: containers that share one network stack
    #[command(subcommand)]
    Pod(pod::Pod),
    /// Show what happens in the cluster
    Events(events::Events),
    /// Manage the volumes of hosts
    #[command(subcommand)]
    Volume(volume::Volume),
    /// Manage the images of hosts
    #[command(subcommand)]
    Image(image::Image),
    /// List images
    Images(image::Ls),
    /// Pull an image from its registry
    Pull(image::Pull),
    /// Load images from an archive ('docker save' or OCI)
    Load(image::Load),
    /// Create an image from a tar archive of a root file system; or stack files from a Docker Swarm
    Import(import::Import),
    /// Give an image an additional name
    Tag(image::Tag),
    /// Write images to an archive, as 'docker save' does
    Save(image::Save),
    /// Remove images
    Rmi(image::Rm),
    /// Show and free the disk space of hosts
    #[command(subcommand)]
    System(system::System),
    /// Run a test cluster of several hosts on this machine
    #[cfg(feature = "host")]
    Lab(lab::Lab),
    /// Print the script with which a shell completes commands, flags and names
    Completion {
        #[arg(value_parser = ["bash", "zsh", "fish", "elvish", "powershell"])]
        shell: String,
    },
}

/// Lets a value begin with a hyphen, so that `--replicas -1` fails as a bad number, not as an unknown flag. The same
/// for durations (`-1s`) and sizes (`-5m`).
pub(crate) fn with_negatives(command: clap::Command) -> clap::Command {
    let quantities = [TypeId::of::<Duration>(), TypeId::of::<u64>()];
    let command = command.mut_args(|arg| {
        let is_quantity = quantities.iter().any(|kind| arg.get_value_parser().type_id() == *kind);
        if is_quantity || arg.get_id() == "publish" { arg.allow_hyphen_values(true) } else { arg }
    });
    command.allow_negative_numbers(true).mut_subcommands(with_negatives)
}

pub(crate) fn endpoint(text: &str) -> Result<Endpoint, String> {
    // Docker's `service create --host NAME:IP`. Taken as a socket, it would fail with "no such file".
    if text.contains(':') && !text.contains('/') {
        let expected = "expected ssh://HOST or the path of the daemon's socket";
        return Err(format!("{expected}. For NAME:IP as in Docker's 'service create', use --add-host"));
    }
    text.parse()
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{CommandFactory as _, FromArgMatches as _};

    #[test]
    fn an_extra_host_of_a_service_is_not_taken_for_the_daemons_socket() {
        for given in ["db:10.0.0.5", "db:::1", "db.example:192.0.2.1"] {
            let e =
                Cli::try_parse_from(["shoal", "service", "create", "--host", given, "web:1"]).expect_err("no socket");
            assert!(e.to_string().contains("use --add-host"), "{e}");
        }
        for given in ["/run/a:b.sock", "unix:///run/s.sock", "s.sock"] {
            assert!(Cli::try_parse_from(["shoal", "--host", given, "info"]).is_ok(), "{given}");
        }
    }

    #[test]
    fn a_context_after_the_image_belongs_to_the_program() {
        let cli = Cli::try_parse_from("shoal --context prod run builder --context src".split(' ')).unwrap();
        let Command::Run(run) = cli.command else { panic!("{cli:?}") };
        assert_eq!(cli.to.context, Some("prod".parse().unwrap()));
        assert_eq!(run.create.program.command(), ["--context", "src"]);
    }

    #[test]
    fn every_word_after_the_image_belongs_to_the_program() {
        use container::Container;
        let command = |line: &str| {
            let matches = with_negatives(Cli::command()).try_get_matches_from(line.split(' ')).expect(line);
            let cli = Cli::from_arg_matches(&matches).expect(line);
            assert_eq!(cli.to.host, None, "{line}");
            let parts = |it: &shoal_flags::args::Program| (it.image().to_owned(), it.command().join(" "));
            match cli.command {
                Command::Run(a) | Command::Container(Container::Run(a)) => parts(&a.create.program),
                Command::Create(a) | Command::Container(Container::Create(a)) => parts(&a.program),
                Command::Service(service::Service::Create(a)) => parts(&a.program),
                other => panic!("{other:?}"),
            }
        };
        for verb in ["run", "create", "container run", "container create", "service create"] {
            for (after, expected) in [
                ("-e production", "-e production"),
                ("-i in.mp4 out.mp4", "-i in.mp4 out.mp4"),
                ("--user=1000", "--user=1000"),
                ("-d", "-d"),
                ("--help", "--help"),
                ("--host /s", "--host /s"),
                ("-- -e x", "-e x"),
                ("-- -- x", "-- x"),
                ("ls -- x", "ls -- x"),
            ] {
                let line = format!("shoal {verb} -e A=1 web {after}");
                assert_eq!(command(&line), ("web".to_owned(), expected.to_owned()), "{line}");
            }
        }
        assert_eq!(command("shoal run web --"), ("web".to_owned(), String::new()));
    }

    #[test]
    fn a_negative_value_is_a_bad_value_not_an_unknown_flag() {
        for line in [
            "run --memory -5 x",
            "run --memory -5m x",
            "run --cpus -0.5 x",
            "run --health-interval -1s x",
            "run --stop-timeout -1 x",
            "service create --replicas -1 x",
            "service create --update-delay -1s x",
        ] {
            let words = std::iter::once("shoal").chain(line.split(' '));
            let e = with_negatives(Cli::command()).try_get_matches_from(words).expect_err(line);
            assert_eq!(e.kind(), clap::error::ErrorKind::ValueValidation, "{line}: {e}");
        }
        // Arguments after the image belong to the container's command.
        let words = "shoal run -p -1:80 x sleep -5s".split(' ');
        assert!(with_negatives(Cli::command()).try_get_matches_from(words).is_ok());
    }
}
