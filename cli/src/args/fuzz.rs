//! Fuzzes the command line and the values of flags with arbitrary text. No command runs, and no file is read.

use clap::{CommandFactory as _, FromArgMatches as _};
use shoal_common::file::FileKind;
use shoal_flags::{
    args::{container::Container, network::Network, pod::Pod, service::Service},
    mounts, network, networking, ports, run, secret, service,
    units::{self, Words},
};

use super::{Cli, Command, unbuilt};
use crate::args;

const GUIDES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs");

const VALUES: [&str; 25] = [
    "1m30s",
    "2s1000ms",
    "1.5GiB",
    "0.25",
    "-1",
    "2026-01-31T13:00:00Z",
    "key=value",
    "10.0.1.0/24",
    "[fd00::1]:2377",
    "unix:///run/shoal.sock",
    "http=80/tcp",
    "name=blue,alias=www",
    "127.0.0.1:8080-8081:80-81/udp",
    "[::1]::80",
    "published=8080,target=80,protocol=udp,mode=host",
    "data:/data:ro,nocopy",
    "type=bind,source=/a,target=/b,readonly,bind-propagation=rslave",
    "type=tmpfs,dst=/t,tmpfs-size=1m,tmpfs-mode=1777",
    "/run:size=64m,mode=755,exec",
    "source=key,target=tls/key.pem,uid=70,gid=71,mode=0440,on-change=HUP",
    "db:10.0.0.1",
    "no-new-privileges:true",
    "nofile=1024:2048",
    "node.labels.site!=a",
    "sh -c 'echo \"a\\ b\"'",
];

/// Returns the seeds: the commands in the guides, and a valid use of each flag of the commands that build specs.
fn command_lines(command: &mut clap::Command) -> Vec<String> {
    let guides: String =
        shoal_fuzz::files(GUIDES).into_iter().filter_map(|file| String::from_utf8(file).ok()).collect();
    let commands = guides.lines().filter_map(|line| line.trim_start_matches([' ', '$']).strip_prefix("shoal "));
    let mut lines: Vec<String> = commands.map(|line| line.split(" #").next().unwrap().trim().to_owned()).collect();
    for verb in ["create", "service create", "service update", "network create", "pod create"] {
        let own = verb.split(' ').fold(&*command, |command, word| command.find_subcommand(word).unwrap());
        let flags: Vec<String> = own.get_arguments().filter_map(|arg| Some(format!("--{}", arg.get_long()?))).collect();
        for (index, flag) in flags.iter().enumerate() {
            let values =
                [VALUES[index % VALUES.len()], "1", "10s", "a=b", "10.0.1.1"].map(|value| format!("={value:?}"));
            let mut tries =
                values.iter().map(String::as_str).chain([""]).map(|value| format!("{verb} {flag}{value} web"));
            lines.extend(tries.find(|line| parse(command, line).is_some()));
        }
    }
    lines
}

/// Parses a line as `main` does.
fn parse(command: &mut clap::Command, line: &str) -> Option<Cli> {
    let Words(words) = units::words(&format!("shoal {line}")).ok()?;
    match command.try_get_matches_from_mut(&words).and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => Some(cli),
        Err(wrong) => {
            unbuilt::sentence(&wrong, unbuilt::verb(words).as_deref());
            None
        }
    }
}

fn request(command: Command, existing: &service::Spec) -> Result<(), shoal_flags::Usage> {
    let exposed = ["80/tcp".to_owned()];
    match command {
        Command::Run(a) | Command::Container(Container::Run(a)) => run::run(&a.create, &exposed, 7).map(drop),
        Command::Create(a) | Command::Container(Container::Create(a)) => run::run(&a, &exposed, 7).map(drop),
        Command::Service(Service::Create(a)) => service::create(&a, 7).map(drop),
        Command::Service(Service::Update(a)) => service::update(existing.clone(), &a, &[]).map(drop),
        Command::Network(Network::Create(a)) => network::spec(&a).map(drop),
        Command::Network(Network::Connect(a)) => networking::connect_request(&a).map(drop),
        Command::Pod(Pod::Create(a)) => networking::pod(&a, 7).map(drop),
        _ => Ok(()),
    }
}

#[test]
fn flags() {
    let mut command = args::with_negatives(Cli::command());
    let line = "service create --name web -p 80:80 -e a=b --secret key --network blue --health-cmd true nginx";
    let Command::Service(Service::Create(create)) = parse(&mut command, line).unwrap().command else {
        panic!("{line}")
    };
    let existing = service::create(&create, 7).unwrap();
    shoal_fuzz::run(&command_lines(&mut command), 1_500, |input| {
        let line = String::from_utf8_lossy(input);
        // This flag reads a file. Quotation marks may split its name, also inside of `--sidecar`.
        if line.replace(|c: char| !c.is_ascii_alphabetic(), "").contains("envfile") {
            return;
        }
        if let Some(Err(failure)) = parse(&mut command, &line).map(|cli| request(cli.command, &existing)) {
            assert!(!failure.message.is_empty(), "no error says why");
        }
    });
}

#[test]
fn values() {
    shoal_fuzz::run(&VALUES, 5_000, |input| {
        let text = &*String::from_utf8_lossy(input);
        let _ = (units::duration(text), units::seconds(text), units::since(text), units::cpus(text), units::pids(text));
        let _ = units::subnet(text);
        let _ = (units::attachment(text), units::port(text), units::setting(text), units::key_value(text));
        let _ = (ports::of_service(text), ports::exposed(text), run::port_and_protocol(text));
        let _ = (
            secret::mount(FileKind::Secret, text),
            networking::extra_host(text),
            networking::link(text),
            units::words(text),
        );
        let _ = shoal_common::service::Tuning::default().secure(text);
        let one = [text.to_owned()];
        let _ = (mounts::all(&one, &[], &[]), mounts::all(&[], &one, &[]), mounts::all(&[], &[], &one));
        if let Ok(bytes) = units::bytes(text) {
            assert_eq!(units::bytes(&format!("{bytes}b")), Ok(bytes));
            shoal_docker::text::size(bytes);
        }
        if let Ok(ports) = ports::published(text) {
            assert!((1..=usize::from(u16::MAX)).contains(&ports.len()), "{} ports", ports.len());
        }
        let quoted = format!("'{}'", text.replace('\'', "'\\''"));
        assert_eq!(units::words(&quoted), Ok(Words(one.into())), "quotation marks keep any text");
    });
}
