//! `--sidecar`: the arguments of `shoal run` for an additional container in each task.

use shoal_common::service::Sidecar;
use shoal_proto::pb;

use crate::{Usage, args::container::Create, run, units::Words};

pub(super) fn sidecar(Words(words): &Words) -> Result<Sidecar, Usage> {
    let bad = |why: &str| Usage::new(format!("sidecar: {:?} is invalid: {why}", words.join(" ")));
    let create: Create = crate::parse(words).map_err(|error| {
        // Cut clap's error at its first empty line. The rest is the usage text of `create`.
        let text = error.to_string();
        let why: Vec<&str> = text.lines().take_while(|line| !line.is_empty()).map(str::trim).collect();
        bad(why.join(" ").trim_start_matches("error: "))
    })?;
    let name = create.name.clone().ok_or_else(|| bad("its name is missing: begin with --name NAME"))?;
    let spec = run::run(&create, &[], 0)?.spec;
    // A sidecar may set only what belongs to its own container.
    let plain = pb::RunSpec {
        name: spec.name.clone(),
        container: spec.container.clone(),
        resources: spec.resources,
        stack: "own".to_owned(),
        restart: "no".to_owned(),
        kind: "container".to_owned(),
        ..Default::default()
    };
    let is_of_a_host = create.cidfile.is_some() || create.platform.is_some() || !create.volumes_from.is_empty();
    if spec != plain || !create.node.is_empty() || is_of_a_host {
        return Err(bad(
            "its network, ports, host and restarts are those of the task: leave out --network, --publish, --node, --restart \
             and the like",
        ));
    }
    Ok(Sidecar {
        name,
        container: run::container(&create)?,
        resources: spec.resources.unwrap_or_default().try_into()?,
        member: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::words;

    fn asked(text: &str) -> Result<pb::Sidecar, Usage> {
        sidecar(&words(text).expect("words")).map(Into::into)
    }

    #[test]
    fn a_sidecar_has_the_options_of_run_that_concern_its_program() {
        let text = "--name proxy --memory 64m -e A='b c' --health-cmd 'nc -z localhost 80' envoy:1 -c /etc/envoy.yaml";
        let proxy = asked(text).unwrap();
        let container = proxy.container.unwrap();
        assert_eq!((proxy.name.as_str(), container.image.as_str()), ("proxy", "envoy:1"));
        assert_eq!((container.args, container.env["A"].as_str()), (vec!["-c".into(), "/etc/envoy.yaml".into()], "b c"));
        assert_eq!(proxy.resources.unwrap().limits.unwrap().memory_bytes, 64 << 20);
        for (text, why) in [
            ("envoy:1", "--name NAME"),
            ("--name proxy", "required"),
            ("--name proxy --wat envoy:1", "--wat"),
            ("--name proxy -p 80 envoy:1", "leave out --network"),
            ("--name proxy --network blue envoy:1", "leave out --network"),
            ("--name proxy --restart always envoy:1", "leave out --network"),
            ("--name proxy --node w1 envoy:1", "leave out --network"),
        ] {
            let failure = asked(text).expect_err(text);
            assert!(failure.message.contains(why), "{text}: {}", failure.message);
        }
    }
}
