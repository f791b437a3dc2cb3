//! The daemon's settings. Flags override the file, and the file overrides the defaults.

mod file;
pub(crate) mod flags;
pub(crate) mod group;

use anyhow::Context;
use shoal_agent::Marks;
use shoal_client::DEFAULT_SOCKET;
use shoal_common::{DEFAULT_CONFIG, Invalid, node::DefaultBridge, service::generic::Offer, subnet::SubnetSpec};
use shoal_manager::Heartbeat;
use shoal_rt::durable;
use std::{
    collections::BTreeMap,
    fs, io,
    net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket},
    path::{Path, PathBuf},
    time::Duration,
};

use crate::{
    Daemon,
    config::{flags::Settings, group::Group},
};

const UPLOAD_QUOTA_BYTES: u64 = 20 << 30;
/// Below this, the access log's buffers and pages would leave the proxy nothing for requests.
const PROXY_MEMORY_MIN_BYTES: u64 = 64 << 20;
const SNAPSHOT_PAUSE_MAX: Duration = Duration::from_secs(10);

pub const DEFAULT_PORT: u16 = 2377;
pub(crate) const DEFAULT_DATA_PATH_PORT: u16 = 4789;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Config {
    pub(crate) socket: PathBuf,
    /// Who may open `socket` and `docker_api`, besides root.
    pub(crate) socket_group: Option<Group>,
    pub(crate) data_dir: PathBuf,
    pub(crate) run_dir: PathBuf,
    pub(crate) listen_addr: SocketAddr,
    pub(crate) advertise_addr: Option<IpAddr>,
    pub(crate) data_path_port: u16,
    pub(crate) raft_heartbeat: Heartbeat,
    pub(crate) cgroup_parent: String,
    pub(crate) image_marks: Marks,
    pub(crate) dns_listen: Option<SocketAddr>,
    pub(crate) mesos_listen: Option<SocketAddr>,
    pub(crate) metrics_listen: Option<SocketAddr>,
    /// The socket that Docker Engine calls.
    pub(crate) docker_plugin: Option<PathBuf>,
    /// The socket of Docker's API.
    pub(crate) docker_api: Option<PathBuf>,
    pub(crate) docker_api_write: bool,
    pub(crate) generic: Offer,
    /// The command that prints the key to this manager's log.
    pub(crate) unlock_command: Option<String>,
    pub(crate) upload_quota_bytes: u64,
    pub(crate) proxy_memory_bytes: Option<u64>,
    pub(crate) snapshot_pause_max: Duration,
    /// The settings of the default bridge. `None` with `--bridge none`.
    pub(crate) default_bridge: Option<DefaultBridge>,
}

impl Daemon {
    /// Where a daemon with these flags listens for other hosts, and the address that its settings advertise.
    pub fn addresses(&self) -> anyhow::Result<(SocketAddr, Option<IpAddr>)> {
        Config::read(self, Path::new(DEFAULT_SOCKET)).map(|config| (config.listen_addr, config.advertise_addr))
    }

    /// The socket at which a daemon with these flags serves Docker's API.
    pub fn docker_api(&self) -> anyhow::Result<PathBuf> {
        Config::read(self, Path::new(DEFAULT_SOCKET))?.docker_api.with_context(|| {
            let file = self.config.as_deref().unwrap_or(Path::new(DEFAULT_CONFIG));
            format!("Shoal does not serve Docker's API on this host: set docker-api in {}", file.display())
        })
    }
}

impl Config {
    /// Combines the flags with the file. `socket` is the global flag, which overrides the file only if it is not the
    /// default.
    pub(crate) fn read(args: &Daemon, socket: &Path) -> anyhow::Result<Self> {
        let path = args.config.as_deref().unwrap_or(Path::new(DEFAULT_CONFIG));
        let file = match fs::read(path).and_then(shoal_common::encoding::text) {
            Ok(text) => file::parse(&text).with_context(|| path.display().to_string())?,
            Err(e) if e.kind() == io::ErrorKind::NotFound && args.config.is_none() => Settings::default(),
            Err(e) => return Err(e).with_context(|| format!("cannot read {}", path.display())),
        };
        Ok(Self::merge(&args.settings, file, socket)?)
    }

    /// Reads the file as a daemon without flags does. An error names the line.
    pub(crate) fn check(path: &Path) -> anyhow::Result<Self> {
        let text = fs::read(path)
            .and_then(shoal_common::encoding::text)
            .with_context(|| format!("cannot read {}", path.display()))?;
        let checked = file::parse(&text).and_then(|settings| {
            Self::merge(&Settings::default(), settings, Path::new(DEFAULT_SOCKET)).map_err(|invalid| {
                let line = file::line_of(&text, &invalid.field);
                anyhow::Error::new(invalid).context(format!("line {line}"))
            })
        });
        checked.with_context(|| path.display().to_string())
    }

    /// Merges the flags over the file's settings. An error names the invalid setting as its field.
    fn merge(flags: &Settings, file: Settings, socket: &Path) -> Result<Self, Invalid> {
        let default_bridge = default_bridge(flags, &file)?;
        let image_marks = image_marks(flags, &file)?;
        let socket = if socket == Path::new(DEFAULT_SOCKET) { file.socket } else { Some(socket.to_owned()) };
        let config = Self {
            socket: socket.unwrap_or_else(|| DEFAULT_SOCKET.into()),
            socket_group: flags.socket_group.clone().or(file.socket_group),
            data_dir: flags.data_dir.clone().or(file.data_dir).unwrap_or_else(|| "/var/lib/shoal".into()),
            run_dir: flags.run_dir.clone().or(file.run_dir).unwrap_or_else(|| "/run/shoal".into()),
            listen_addr: flags
                .listen_addr
                .or(file.listen_addr)
                .unwrap_or_else(|| SocketAddr::from((Ipv6Addr::UNSPECIFIED, DEFAULT_PORT))),
            advertise_addr: flags.advertise_addr.or(file.advertise_addr),
            data_path_port: flags.data_path_port.or(file.data_path_port).unwrap_or(DEFAULT_DATA_PATH_PORT),
            raft_heartbeat: flags.raft_heartbeat.or(file.raft_heartbeat).unwrap_or_default(),
            docker_plugin: flags.docker_plugin.clone().or(file.docker_plugin),
            docker_api: flags.docker_api.clone().or(file.docker_api),
            docker_api_write: flags.docker_api_write.or(file.docker_api_write).unwrap_or(false),
            generic: flags.node_generic_resource.clone().or(file.node_generic_resource).unwrap_or_default(),
            unlock_command: flags.unlock_command.clone().or(file.unlock_command),
            upload_quota_bytes: flags.upload_quota.or(file.upload_quota).unwrap_or(UPLOAD_QUOTA_BYTES),
            snapshot_pause_max: flags.snapshot_pause_max.or(file.snapshot_pause_max).unwrap_or(SNAPSHOT_PAUSE_MAX),
            proxy_memory_bytes: flags.proxy_memory.or(file.proxy_memory),
            dns_listen: flags.dns_listen.or(file.dns_listen),
            mesos_listen: flags.mesos_listen.or(file.mesos_listen),
            metrics_listen: flags.metrics_listen.or(file.metrics_listen),
            default_bridge,
            image_marks,
            cgroup_parent: flags.cgroup_parent.clone().or(file.cgroup_parent).unwrap_or_else(|| "/shoal".to_owned()),
        };
        if config.listen_addr.port() == 0 {
            let reason = "other hosts must know the port, so it cannot be 0";
            return Err(Invalid::because("listen-addr", config.listen_addr, reason));
        }
        if let Some(ip) = config.advertise_addr.filter(|ip| ip.is_unspecified() || ip.is_multicast()) {
            return Err(Invalid::new("advertise-addr", ip, "one address of this host, at which other hosts reach it"));
        }
        if !(Duration::from_millis(1)..=Duration::from_secs(3600)).contains(&config.snapshot_pause_max) {
            return Err(Invalid::new("snapshot-pause-max", format!("{:?}", config.snapshot_pause_max), "1ms to 1h"));
        }
        if let Some(bytes) = config.proxy_memory_bytes.filter(|bytes| *bytes < PROXY_MEMORY_MIN_BYTES) {
            return Err(Invalid::new("proxy-memory", bytes, format!("at least {}m", PROXY_MEMORY_MIN_BYTES >> 20)));
        }
        if config.docker_api_write && config.docker_api.is_none() {
            let reason = "there is no socket to write to; also set docker-api";
            return Err(Invalid::because("docker-api-write", true, reason));
        }
        if !config.cgroup_parent.starts_with('/') || config.cgroup_parent.contains("..") {
            let expected = "a path from the root of the hierarchy, like /shoal";
            return Err(Invalid::new("cgroup-parent", &config.cgroup_parent, expected));
        }
        Ok(config)
    }

    /// Warnings about settings that are valid, but do not fit this host. The daemon does not refuse them, because the
    /// addresses may still appear.
    pub(crate) fn misfits(&self) -> Vec<String> {
        let addresses = [
            ("listen-addr", Some(self.listen_addr.ip())),
            // If both are set, a router may translate the advertised address to the listening one.
            ("advertise-addr", self.advertise_addr.filter(|_| self.listens_only_at().is_none())),
            ("dns-listen", self.dns_listen.map(|at| at.ip())),
            ("mesos-listen", self.mesos_listen.map(|at| at.ip())),
            ("metrics-listen", self.metrics_listen.map(|at| at.ip())),
        ];
        let misfits = addresses.into_iter().filter_map(|(name, ip)| {
            let ip = ip.filter(|ip| !ip.is_unspecified())?;
            let refused = UdpSocket::bind((ip, 0)).err()?;
            Some(format!("{name}: this host cannot use {ip}: {refused}"))
        });
        let group = self.socket_group.as_ref().and_then(|group| group.id().err());
        misfits.chain(group.map(|missing| format!("socket-group: {missing}"))).collect()
    }

    /// The address of `listen-addr`, if that is a single one which other machines can reach.
    pub(crate) fn listens_only_at(&self) -> Option<IpAddr> {
        Some(self.listen_addr.ip()).filter(|ip| !ip.is_unspecified() && !ip.is_loopback())
    }

    pub(crate) fn identity(&self) -> PathBuf {
        self.data_dir.join("identity")
    }

    pub(crate) fn raft_dir(&self) -> PathBuf {
        self.data_dir.join("raft")
    }

    pub(crate) fn uploads_dir(&self) -> PathBuf {
        self.data_dir.join("uploads")
    }

    pub(crate) fn joining(&self) -> PathBuf {
        self.data_dir.join("joining.json")
    }

    /// The recorded reason why this host must no longer use its Raft log, if there is one.
    pub(crate) fn retired(&self) -> Result<Option<String>, durable::Error> {
        Ok(durable::read(&self.retirement())?.map(|why| String::from_utf8_lossy(&why).into_owned()))
    }

    /// Records that the log may not be used any more. Without this, a restart would make the host a manager again.
    pub(crate) fn retire(&self, why: &str) {
        if let Err(error) = durable::replace(&self.retirement(), why.as_bytes()) {
            tracing::error!(%error, "cannot record that this manager's log must not be used again");
        }
    }

    /// Records the manager for which this one retires. This one's log does not name it.
    pub(crate) fn note_successor(&self, address: SocketAddr) {
        if let Err(error) = durable::replace(&self.successor_file(), address.to_string().as_bytes()) {
            tracing::error!(%error, "cannot record the manager that the hosts follow");
        }
    }

    pub(crate) fn successor(&self) -> Option<SocketAddr> {
        std::fs::read_to_string(self.successor_file()).ok()?.parse().ok()
    }

    fn successor_file(&self) -> PathBuf {
        self.raft_dir().join("successor")
    }

    pub(crate) fn end_retirement(&self) -> Result<(), durable::Error> {
        durable::remove(&self.successor_file())?;
        durable::remove(&self.retirement()).map(drop)
    }

    /// The file that records the retirement. A demotion removes it together with its directory.
    fn retirement(&self) -> PathBuf {
        self.raft_dir().join("diverged")
    }

    pub(crate) fn joined(&self) -> PathBuf {
        self.data_dir.join("cluster.json")
    }
}

fn image_marks(flags: &Settings, file: &Settings) -> Result<Marks, Invalid> {
    let usual = Marks::default();
    let high_percent = flags.image_gc_high.or(file.image_gc_high).unwrap_or(usual.high_percent);
    let below = high_percent.saturating_sub(usual.high_percent - usual.low_percent);
    let low_percent = flags.image_gc_low.or(file.image_gc_low).unwrap_or(below);
    if low_percent > high_percent {
        let expected = format!("at most image-gc-high, which is {high_percent}");
        return Err(Invalid::new("image-gc-low", low_percent, expected));
    }
    Ok(Marks { high_percent, low_percent })
}

fn default_bridge(flags: &Settings, file: &Settings) -> Result<Option<DefaultBridge>, Invalid> {
    if flags.bridge.is_some() || file.bridge.is_some() {
        let of_it = |s: &Settings| {
            [
                ("bip", s.bip.map(|net| net.to_string())),
                ("fixed-cidr", s.fixed_cidr.map(|net| net.to_string())),
                ("ipv6", s.ipv6.filter(|on| *on).map(|on| on.to_string())),
                ("fixed-cidr-v6", s.fixed_cidr_v6.map(|net| net.to_string())),
                ("mtu", s.mtu.map(|mtu| mtu.get().to_string())),
            ]
        };
        return match of_it(flags).into_iter().chain(of_it(file)).find_map(|(name, value)| Some((name, value?))) {
            Some((name, value)) => Err(Invalid::because(name, value, "bridge = none turns the default bridge off")),
            None => Ok(None),
        };
    }
    let bridge = DefaultBridge {
        bip: flags.bip.or(file.bip),
        fixed_cidr: flags.fixed_cidr.or(file.fixed_cidr),
        ipv6: flags.ipv6.or(file.ipv6).unwrap_or(false),
        fixed_cidr_v6: flags.fixed_cidr_v6.or(file.fixed_cidr_v6),
        mtu: flags.mtu.or(file.mtu),
    };
    // Check here what the managers would refuse, so that the error names the setting.
    let subnet = |net, gateway, ip_range| SubnetSpec { net, gateway, ip_range, aux: BTreeMap::new() }.settle();
    match (bridge.bip, bridge.fixed_cidr) {
        (Some(bip), _) if bip.addr().is_ipv6() => {
            return Err(Invalid::new("bip", bip, "an IPv4 address and prefix length"));
        }
        (Some(bip), range) => {
            subnet(bip.trunc(), Some(bip.addr()), None).map_err(|e| e.at("bip"))?;
            subnet(bip.trunc(), Some(bip.addr()), range).map_err(|e| e.at("fixed-cidr"))?;
        }
        (None, Some(range)) => {
            return Err(Invalid::because("fixed-cidr", range, "also set bip, whose subnet must contain this range"));
        }
        (None, None) => {}
    }
    if let Some(net) = bridge.fixed_cidr_v6 {
        if !net.addr().is_ipv6() {
            return Err(Invalid::new("fixed-cidr-v6", net, "an IPv6 subnet"));
        }
        if !bridge.ipv6 {
            return Err(Invalid::because("fixed-cidr-v6", net, "also set ipv6 = true"));
        }
        subnet(net, None, None).map_err(|e| e.at("fixed-cidr-v6"))?;
    }
    Ok(Some(bridge))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_may_be_in_utf_16() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let bytes: Vec<u8> = "\u{feff}# é\r\nmtu = 1400\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(file.path(), bytes).unwrap();
        Config::check(file.path()).unwrap();
    }

    #[test]
    fn flags_come_before_the_file_and_the_file_before_defaults() {
        let file: Settings =
            file::parse("data-dir = '/srv/shoal'\nlisten-addr = '10.0.0.1:99'\nsocket = '/a.sock'").unwrap();
        let flags = Settings { listen_addr: Some("10.0.0.2:98".parse().unwrap()), ..Settings::default() };
        let config = Config::merge(&flags, file.clone(), Path::new(DEFAULT_SOCKET)).unwrap();
        assert_eq!(config.data_dir, Path::new("/srv/shoal"));
        assert_eq!(config.listen_addr, "10.0.0.2:98".parse().unwrap());
        assert_eq!(
            (config.socket.as_path(), config.run_dir.as_path()),
            (Path::new("/a.sock"), Path::new("/run/shoal"))
        );
        let config = Config::merge(&flags, file, Path::new("/b.sock")).unwrap();
        assert_eq!(config.socket, Path::new("/b.sock"));
    }

    #[test]
    fn a_mistake_in_the_file_is_refused_with_its_line_and_what_is_accepted() {
        for (text, refusal) in [
            ("\n\ndata-dri = '/x'", "line 3: data-dri: there is no such setting; expected one of advertise-addr, "),
            ("# a\nlisten-addr = '2377'", "line 2: listen-addr: \"2377\" is invalid: expected IP:PORT such as "),
            ("mtu = 7", "line 1: mtu: \"7\" is invalid: expected a number of bytes from 1280"),
            ("data-path-port = 80", "line 1: data-path-port: \"80\" is invalid: expected a port from 1024"),
            ("docker-api = 'tcp://:2375'", "line 1: docker-api: \"tcp://:2375\" is invalid: expected the path of"),
            ("image-gc-high = 101", "line 1: image-gc-high: \"101\" is invalid: expected a percentage"),
            ("ipv6 = 'no'", "line 1: ipv6: \"no\" is invalid: expected true or false"),
            ("bridge = 'br0'", "line 1: bridge: \"br0\" is invalid: expected none"),
            ("bip = []", "line 1: bip: \"[]\" is invalid: expected a subnet"),
            ("data-dir = ''", "line 1: data-dir: it is empty; expected a value"),
            ("socket = ''", "line 1: socket: it is empty; expected a value"),
            ("mtu 1400", "TOML parse error at line 1"),
        ] {
            let said = format!("{:#}", file::parse(text).unwrap_err());
            assert!(said.starts_with(refusal), "{text}: {said}");
        }
    }

    #[test]
    fn an_advertised_address_names_one_host() {
        for (ip, is_accepted) in [("0.0.0.0", false), ("::", false), ("224.0.0.1", false), ("192.0.2.1", true)] {
            let file = file::parse(&format!("advertise-addr = '{ip}'")).unwrap();
            assert_eq!(Config::merge(&Settings::default(), file, Path::new("/a")).is_ok(), is_accepted, "{ip}");
        }
    }

    /// The file that the package installs must list every setting as a comment. A new setting does not compile here
    /// until it is in the list below.
    #[test]
    fn the_packages_file_explains_every_setting() {
        let text = include_str!("../../../deploy/package/daemon.toml");
        assert_eq!(file::parse(text).unwrap(), Settings::default(), "something is set, not only explained");
        let uncommented = text.lines().filter_map(|line| line.strip_prefix('#').filter(|line| !line.starts_with(' ')));
        let set = uncommented.collect::<Vec<_>>().join("\n");
        let Settings {
            socket,
            socket_group,
            data_dir,
            run_dir,
            listen_addr,
            advertise_addr,
            data_path_port,
            cgroup_parent,
            image_gc_high,
            image_gc_low,
            dns_listen,
            docker_plugin,
            docker_api,
            docker_api_write,
            unlock_command,
            upload_quota,
            node_generic_resource,
            mesos_listen,
            metrics_listen,
            bridge,
            bip,
            fixed_cidr,
            ipv6,
            fixed_cidr_v6,
            mtu,
            raft_heartbeat,
            snapshot_pause_max,
            proxy_memory,
        } = file::parse(&set).unwrap();
        assert!(proxy_memory.is_some());
        assert!(raft_heartbeat.is_some() && upload_quota.is_some() && snapshot_pause_max.is_some());
        assert!(socket.is_some() && data_dir.is_some() && run_dir.is_some() && cgroup_parent.is_some());
        assert!(listen_addr.is_some() && advertise_addr.is_some() && data_path_port.is_some());
        assert!(bridge.is_some() && bip.is_some() && fixed_cidr.is_some() && mtu.is_some());
        assert!(
            node_generic_resource.is_some()
                && unlock_command.is_some()
                && ipv6.is_some()
                && fixed_cidr_v6.is_some()
                && dns_listen.is_some()
        );
        assert!(
            socket_group.is_some() && image_gc_high.is_some() && image_gc_low.is_some() && metrics_listen.is_some()
        );
        assert!(
            docker_plugin.is_some() && docker_api.is_some() && docker_api_write.is_some() && mesos_listen.is_some()
        );
    }

    #[test]
    fn the_reference_has_a_row_for_every_setting_and_no_other() {
        let page = include_str!("../../../docs/reference/daemon.md");
        let first_cells = page.lines().filter_map(|line| Some(line.strip_prefix("| `")?.split_once('`')?.0));
        // The names of environment variables are in upper case.
        let mut listed: Vec<_> = first_cells.filter(|name| name.starts_with(char::is_lowercase)).collect();
        listed.sort_unstable();
        assert_eq!(listed, file::names());
    }

    #[test]
    fn a_check_names_the_file_and_the_line_also_of_settings_that_do_not_fit_together() {
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        fs::write(&path, "# bip = 1\nipv6 = false\nfixed-cidr = '172.21.0.0/24'").unwrap();
        let said = format!("{:#}", Config::check(&path).unwrap_err());
        let want = format!("{}: line 3: fixed-cidr: \"172.21.0.0/24\" is invalid: also set bip", path.display());
        assert!(said.starts_with(&want), "{said}");
    }

    #[test]
    fn what_cannot_work_is_refused_with_its_name() {
        let flags = Settings { listen_addr: Some("0.0.0.0:0".parse().unwrap()), ..Settings::default() };
        let error = Config::merge(&flags, Settings::default(), Path::new("/b")).unwrap_err();
        assert_eq!(error.field, "listen-addr");
        for (file, field) in [
            ("image-gc-low = 80", "image-gc-low"),
            ("bip = '172.20.0.0/16'", "bip"),
            ("bip = 'fd00::1/64'", "bip"),
            ("bip = '172.20.0.1/16'\nfixed-cidr = '172.21.0.0/24'", "fixed-cidr"),
            ("fixed-cidr = '172.21.0.0/24'", "fixed-cidr"),
            ("fixed-cidr-v6 = 'fd00::/64'", "fixed-cidr-v6"),
            ("ipv6 = true\nfixed-cidr-v6 = '10.0.0.0/24'", "fixed-cidr-v6"),
            ("bridge = 'none'\nbip = '172.20.0.1/16'", "bip"),
            ("bridge = 'none'\nfixed-cidr-v6 = 'fd00::/64'", "fixed-cidr-v6"),
            ("bridge = 'none'\nipv6 = true", "ipv6"),
            ("bridge = 'none'\nmtu = 1400", "mtu"),
        ] {
            let error = Config::merge(&Settings::default(), file::parse(file).unwrap(), Path::new("/b")).unwrap_err();
            assert_eq!(error.field, field, "{file}: {error}");
        }
    }

    #[test]
    fn a_host_has_a_default_bridge_unless_it_opts_out() {
        let bridge = |file: &str| {
            Config::merge(&Settings::default(), file::parse(file).unwrap(), Path::new("/b")).unwrap().default_bridge
        };
        assert_eq!(bridge(""), Some(DefaultBridge::default()));
        assert_eq!(bridge("bridge = 'none'"), None);
        let flags = Settings { bip: Some("172.20.0.1/16".parse().unwrap()), ..Settings::default() };
        let none = file::parse("bridge = 'none'").unwrap();
        let refused = Config::merge(&flags, none, Path::new("/b")).unwrap_err().to_string();
        assert!(refused.starts_with("bip"), "{refused}");
        let v6 = bridge("ipv6 = true\nfixed-cidr-v6 = '2001:db8:1::/64'").unwrap();
        assert_eq!(v6.fixed_cidr_v6, Some("2001:db8:1::/64".parse().unwrap()));
    }
}
