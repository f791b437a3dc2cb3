//! Merges the settings of a container with those of its image.

use shoal_common::signal;
use shoal_image::{ImageConfig, ImageHealthCheck};
use std::path::PathBuf;

use super::mounts;
use crate::{ContainerConfig, Error, container::record::Record};

const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The parts of a container's record that do not come from the agent.
#[derive(Debug)]
pub(crate) struct Origin<'a> {
    pub(crate) image_id: &'a str,
    pub(crate) layers_dir: PathBuf,
    pub(crate) layers: &'a [String],
    pub(crate) cgroup: String,
    pub(crate) volumes_dir: PathBuf,
    pub(crate) attach: PathBuf,
    pub(crate) created_at_ms: u64,
}

/// What to run: the settings of the image, overridden by those of the service.
pub(crate) fn record(image: &ImageConfig, wanted: ContainerConfig, origin: Origin<'_>) -> Result<Record, Error> {
    let ContainerConfig { id, spec, resources, labels, netns, hostname, hosts, resolv_conf, mut options } = wanted;
    let run = &image.config;
    let chosen =
        |own: &Option<String>, image: &Option<String>| own.clone().or_else(|| image.clone()).filter(|s| !s.is_empty());

    // If the service sets an entrypoint, the image's command is dropped too: it belongs to the image's entrypoint.
    let image_args = if spec.entrypoint.is_some() { None } else { run.cmd.clone() };
    let mut args = spec.entrypoint.clone().or_else(|| run.entrypoint.clone()).unwrap_or_default();
    if spec.args.is_empty() {
        args.extend(image_args.unwrap_or_default());
    } else {
        args.extend(spec.args.iter().cloned());
    }
    if args.first().is_none_or(String::is_empty) {
        return Err(Error::NoCommand { container: id, image: spec.image });
    }

    let stop_signal = match &options.stop_signal {
        Some(text) => signal::number(text).ok_or_else(|| Error::StopSignal(text.clone()))?,
        None => run.stop_signal.as_deref().and_then(signal::number).unwrap_or(nix::libc::SIGTERM),
    };

    let image_env = run.env.clone().unwrap_or_default();
    let mut env: Vec<String> = vec![DEFAULT_PATH.to_owned(), format!("HOSTNAME={hostname}")];
    for one in image_env.into_iter().chain(spec.env.iter().map(|(k, v)| format!("{k}={v}"))) {
        let key = |s: &str| s.split('=').next().unwrap_or_default().to_owned();
        match env.iter_mut().find(|e| key(e) == key(&one)) {
            Some(same) => *same = one,
            None => env.push(one),
        }
    }

    let image_volumes = unnamed_paths(image, &options);
    let kept = std::mem::take(&mut options.kept_volumes);
    if let Some(path) = image_volumes.iter().find(|path| !mounts::is_target(path)) {
        return Err(Error::MountTarget(path.clone()));
    }

    let mut record = Record {
        image: spec.image.clone(),
        image_id: origin.image_id.to_owned(),
        layers_dir: origin.layers_dir,
        layers: origin.layers.to_vec(),
        args,
        env,
        cwd: chosen(&spec.workdir, &run.working_dir).map_or_else(|| PathBuf::from("/"), |w| PathBuf::from("/").join(w)),
        user: chosen(&spec.user, &run.user).unwrap_or_default(),
        stop_signal,
        stop_grace: Some(spec.stop_grace),
        apparmor: None,
        probe: spec.health.probe(&run.healthcheck.as_ref().map(ImageHealthCheck::read).unwrap_or_default()),
        resources,
        cgroup: origin.cgroup,
        netns,
        hostname,
        hosts,
        resolv_conf,
        labels,
        options,
        image_volumes,
        volumes_dir: origin.volumes_dir,
        attach: origin.attach,
        created_at_ms: origin.created_at_ms,
        id,
    };
    for (at, name) in &kept {
        if record.image_volumes.contains(at) {
            record.keep_volume(at, name);
        }
    }
    Ok(record)
}

/// The paths of the anonymous volumes, and of those that the image declares where the user mounts nothing.
pub(crate) fn unnamed_paths(image: &ImageConfig, options: &crate::Options) -> Vec<PathBuf> {
    let declared = image.config.volumes.iter().flatten().map(|(path, _)| PathBuf::from("/").join(path));
    let mut paths = Vec::from_iter(declared.filter(|path| !options.mounts.iter().any(|mount| mount.target == *path)));
    paths.extend(Vec::from_iter(options.own_volumes.iter().filter(|own| !paths.contains(own)).cloned()));
    paths
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;
    use shoal_common::service::{ContainerSpec, Resources};
    use std::{collections::BTreeMap, time::Duration};

    fn image() -> ImageConfig {
        let text = r#"{"architecture":"amd64","os":"linux","rootfs":{"type":"layers","diff_ids":[]},"config":{
            "Env":["PATH=/bin","A=image"],"Entrypoint":["/entry"],"Cmd":["default"],"WorkingDir":"/srv","User":null,
            "ExposedPorts":{"80/tcp":{}},"StopSignal":"SIGQUIT","Labels":null,
            "Healthcheck":{"Test":["CMD-SHELL","probe"],"Interval":2000000000}}}"#;
        serde_json::from_str(text).unwrap()
    }

    fn record(image: &ImageConfig, spec: ContainerSpec) -> Result<Record, Error> {
        let wanted = ContainerConfig {
            id: "c".into(),
            spec,
            resources: Resources::default(),
            labels: BTreeMap::new(),
            netns: "/n".into(),
            hostname: "h".into(),
            hosts: vec![],
            resolv_conf: String::new(),
            options: Options::default(),
        };
        let origin = Origin {
            image_id: "i",
            layers_dir: "/l".into(),
            layers: &[],
            cgroup: "/g".into(),
            volumes_dir: "/v".into(),
            attach: "/a".into(),
            created_at_ms: 0,
        };
        super::record(image, wanted, origin)
    }

    #[test]
    fn the_image_sets_what_the_service_leaves_open() {
        let r = record(&image(), ContainerSpec::default()).unwrap();
        assert_eq!(r.args, ["/entry", "default"]);
        assert_eq!(r.env, ["PATH=/bin", "HOSTNAME=h", "A=image"]);
        assert_eq!((r.cwd.to_str(), r.user.as_str(), r.stop_signal), (Some("/srv"), "", 3));
        let probe = r.probe.unwrap();
        assert_eq!((probe.args[2].as_str(), probe.interval), ("probe", Duration::from_secs(2)));
    }

    #[test]
    fn the_service_overrides_the_image() {
        let spec =
            ContainerSpec { args: vec!["mine".into()], env: [("A".into(), "1".into())].into(), ..Default::default() };
        let r = record(&image(), spec).unwrap();
        assert_eq!((r.args, r.env[2].as_str()), (vec!["/entry".to_owned(), "mine".to_owned()], "A=1"));

        let spec = ContainerSpec { entrypoint: Some(vec!["/other".into()]), ..Default::default() };
        assert_eq!(record(&image(), spec).unwrap().args, ["/other"]);

        let spec = ContainerSpec { entrypoint: Some(vec![]), ..Default::default() };
        assert!(matches!(record(&image(), spec), Err(Error::NoCommand { .. })));
    }

    #[test]
    fn image_volumes_are_used_where_the_user_mounts_nothing() {
        let mut image = image();
        let volumes = ["/data", "/data/logs", "var/lib/db/"].map(|path| (path.to_owned(), BTreeMap::new()));
        image.config.volumes = Some(volumes.into());
        let wanted = record(&image, ContainerSpec::default()).unwrap().image_volumes;
        assert_eq!(wanted, ["/data", "/data/logs", "/var/lib/db/"].map(PathBuf::from));
        image.config.volumes = Some([("/a/../b".to_owned(), BTreeMap::new())].into());
        assert!(matches!(record(&image, ContainerSpec::default()), Err(Error::MountTarget(_))));
    }

    #[test]
    fn a_real_time_signal_can_stop_an_image() {
        let mut image = image();
        image.config.stop_signal = Some("SIGRTMIN+3".to_owned());
        assert_eq!(record(&image, ContainerSpec::default()).unwrap().stop_signal, 37);
    }

    #[test]
    fn null_counts_as_empty() {
        let read = |text| serde_json::from_str::<ImageConfig>(text).unwrap();
        assert_eq!(read(r#"{"config":null,"rootfs":{"type":"","diff_ids":null}}"#), ImageConfig::default());
        let run = read(r#"{"config":{"Volumes":{"/data":null},"ExposedPorts":null},"rootfs":{"type":""}}"#).config;
        assert_eq!((run.volumes, run.exposed_ports), (Some([("/data".to_owned(), BTreeMap::new())].into()), None));
    }
}
