//! A kubelet, which runs the pods of a directory or those of an API server.

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde_json::json;

use super::{Containerd, newer};
use crate::Lab;

pub(super) const CLUSTER_DNS: &str = "10.96.0.10";

/// A kubelet on one host, with containerd.
#[derive(Debug)]
pub struct Kubelet {
    pods: PathBuf,
}

impl Kubelet {
    /// Starts it. All pods are connected to this network of Shoal's. It ends with the host. Without the host's address, it
    /// would ask DNS for it, and wait.
    pub fn on(lab: &Lab, host: &str, address: &str, network: &str) -> anyhow::Result<Self> {
        Containerd::on(lab, host, network)?;
        Self::start(lab, host, address, "")
    }

    /// Starts it as a node of the cluster that `config` names. The host must have a [`Containerd`].
    pub(super) fn joining(lab: &Lab, host: &str, address: &str, config: &Path) -> anyhow::Result<Self> {
        let (config, dns) = (config.display(), CLUSTER_DNS);
        let flags =
            format!("--kubeconfig {config} --address {address} --cluster-dns {dns} --cluster-domain cluster.local");
        Self::start(lab, host, address, &flags)
    }

    fn start(lab: &Lab, host: &str, address: &str, flags: &str) -> anyhow::Result<Self> {
        let dir = lab.dir(host)?.join("runtimes");
        let pods = dir.join("pods");
        fs::create_dir_all(&pods)?;
        let settings = json!({
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "staticPodPath": pods,
            "fileCheckFrequency": "1s",
            "containerRuntimeEndpoint": format!("unix://{}", dir.join("containerd.sock").display()),
            "podLogsDir": dir.join("logs"),
            "address": "127.0.0.1",
            "authentication": { "anonymous": { "enabled": true }, "webhook": { "enabled": false } },
            "authorization": { "mode": "AlwaysAllow" },
            "cgroupDriver": "cgroupfs",
            "cgroupsPerQOS": false,
            "enforceNodeAllocatable": [],
            "failSwapOn": false,
            "failCgroupV1": false,
            "evictionHard": { "nodefs.available": "1%", "imagefs.available": "1%", "memory.available": "1Mi" },
        });
        fs::write(dir.join("kubelet.json"), settings.to_string())?;
        let start = r#"setsid "$1" --config "$0/kubelet.json" --root-dir "$0/kubelet" --cert-dir "$0/kubelet/pki" \
            --hostname-override "$2" --node-ip "$3" $4 >"$0/kubelet.log" 2>&1 </dev/null &"#;
        let program = newer("kubelet")?;
        let line = ["sh".as_ref(), "-c".as_ref(), start.as_ref(), dir.as_os_str(), program.as_os_str()];
        let line = line.into_iter().chain([host.as_ref(), address.as_ref(), flags.as_ref()]);
        lab.exec(host, line)?.success()?;
        Ok(Self { pods })
    }

    /// Adds a pod with one container of the tests' image.
    pub fn run(&self, name: &str, program: &[&str]) -> anyhow::Result<()> {
        let container =
            json!({ "name": "main", "image": "localhost/page:latest", "imagePullPolicy": "Never", "command": program });
        let spec = json!({ "hostname": name, "containers": [container], "terminationGracePeriodSeconds": 1 });
        let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name }, "spec": spec });
        Ok(fs::write(self.pods.join(format!("{name}.json")), pod.to_string())?)
    }

    pub fn remove(&self, name: &str) -> anyhow::Result<()> {
        Ok(fs::remove_file(self.pods.join(format!("{name}.json")))?)
    }
}
