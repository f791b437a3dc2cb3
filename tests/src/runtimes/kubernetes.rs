//! A Kubernetes without a network plugin: its control plane on one host, and a kubelet and kube-proxy on each.

use std::{fs, path::PathBuf, time::Duration};

use serde_json::json;

use super::{Kubelet, kubelet::CLUSTER_DNS, newer};
use crate::{Lab, eventually};

const START_TIMEOUT: Duration = Duration::from_secs(120);
const TOKEN: &str = "of-the-lab";

/// Starts programs that end with their host. `$1` is a directory of that host, and `$2` its address.
const START: &str = r#"cd "$1"
start() { setsid "$@" >"$1.log" 2>&1 </dev/null & }
"#;

const CONTROL_PLANE: &str = r#"
openssl genrsa -out accounts.key 2>/dev/null
start etcd --data-dir etcd --unsafe-no-fsync
start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$2" --cert-dir pki --token-auth-file tokens \
    --service-cluster-ip-range 10.96.0.0/16 --service-account-issuer lab --service-account-key-file accounts.key \
    --service-account-signing-key-file accounts.key --kubelet-preferred-address-types InternalIP
"#;

const CONTROLLERS: &str = r#"
start kube-scheduler --kubeconfig kubeconfig --leader-elect=false
start kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --root-ca-file pki/apiserver.crt \
    --service-account-private-key-file accounts.key
"#;

/// A lab's host may not change the limits of conntrack.
const PROXY: &str = r#"
sysctl -qw net.ipv4.ip_forward=1
start kube-proxy --kubeconfig kubeconfig --bind-address "$2" --cluster-cidr 10.20.0.0/16 --oom-score-adj 0 \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
"#;

/// The cluster ends with its hosts.
#[derive(Debug)]
pub struct Kubernetes {
    /// Lines of a shell after which `kubectl` is this cluster's.
    pub environment: String,
}

impl Kubernetes {
    /// The address of the Service that pods ask for names.
    pub const DNS: &str = CLUSTER_DNS;

    /// `hosts` has each host's name and address. The first one runs the control plane.
    pub fn on(lab: &Lab, hosts: &[(&str, &str)]) -> anyhow::Result<Self> {
        let (first, server) = hosts[0];
        let programs = newer("kubectl")?.with_file_name("");
        let dir = |host| anyhow::Ok(lab.dir(host)?.join("kubernetes"));
        let run = |host, address, lines: &str| {
            let script = format!("PATH=$PATH:{}\n{START}{lines}", programs.display());
            lab.exec(host, ["sh", "-ec", &script, "sh", &dir(host)?.to_string_lossy(), address])?.success()
        };
        let config = |host| anyhow::Ok::<PathBuf>(dir(host)?.join("kubeconfig"));
        let cluster = json!({"server": format!("https://{server}:6443"), "insecure-skip-tls-verify": true});
        let settings = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "lab",
            "clusters": [{"name": "lab", "cluster": cluster}],
            "users": [{"name": "lab", "user": {"token": TOKEN}}],
            "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": "lab"}}],
        });
        for (host, _) in hosts {
            fs::create_dir_all(dir(host)?)?;
            fs::write(config(host)?, settings.to_string())?;
        }
        fs::write(dir(first)?.join("tokens"), format!("{TOKEN},admin,1,system:masters\n"))?;
        let environment = format!(
            "export PATH=$PATH:{} KUBECONFIG={} KUBECACHEDIR={}",
            programs.display(),
            config(first)?.display(),
            dir(first)?.join("cache").display()
        );
        run(first, server, CONTROL_PLANE)?;
        let ready = format!("{environment}; kubectl get --raw /readyz");
        eventually("the API server is ready", START_TIMEOUT, || run(first, server, &ready))?;
        run(first, server, CONTROLLERS)?;
        for (host, address) in hosts {
            Kubelet::joining(lab, host, address, &config(host)?)?;
            run(host, address, PROXY)?;
        }
        Ok(Self { environment })
    }
}
