//! Gives the fields that a request leaves out the defaults of the command line.

use shoal_common::{
    file::FileMount,
    port::Protocol,
    service::{ContainerSpec, RestartCondition, RestartPolicy, UpdatePolicy},
};

use crate::pb::{self, service_spec::Mode};

fn fill_container(container: &mut pb::ContainerSpec) {
    container
        .stop_grace_ms
        .get_or_insert(u64::try_from(ContainerSpec::DEFAULT_STOP_GRACE.as_millis()).unwrap_or(u64::MAX));
    for file in &mut container.files {
        file.mode.get_or_insert(FileMount::DEFAULT_MODE);
    }
}

impl pb::ServiceSpec {
    /// Fills in the defaults. `present` is the spec that the service has now.
    pub fn fill_defaults(&mut self, present: impl FnOnce() -> Option<Self>) {
        let sidecars = self.sidecars.iter_mut().filter_map(|it| it.container.as_mut());
        self.container.iter_mut().chain(sidecars).for_each(fill_container);
        if self.job.is_some() && self.restart.get_or_insert_default().condition.is_empty() {
            let restart = self.restart.get_or_insert_default();
            let has_limits = *restart != pb::RestartPolicy::default();
            restart.condition =
                if has_limits { RestartCondition::OnFailure } else { RestartCondition::None }.to_string();
        }
        if let Some(restart) = &mut self.restart {
            let usual = pb::RestartPolicy::from(RestartPolicy::default());
            restart.delay_ms = restart.delay_ms.or(usual.delay_ms);
            if restart.condition.is_empty() {
                restart.condition = usual.condition;
            }
        }
        for policy in self.update.iter_mut().chain(&mut self.rollback) {
            policy.parallelism.get_or_insert(UpdatePolicy::default().parallelism);
        }
        for publish in self.publish.iter_mut().filter(|it| it.protocol.is_empty()) {
            publish.protocol = Protocol::Tcp.to_string();
        }
        // A service keeps its number, or an oversight would stop tasks.
        self.mode = self.mode.or_else(|| present()?.mode).or(Some(Mode::Replicas(1)));
    }
}

impl pb::RunSpec {
    pub fn fill_defaults(&mut self) {
        self.container.iter_mut().for_each(fill_container);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(stop_grace_ms: Option<u64>) -> pb::ServiceSpec {
        let container = Some(pb::ContainerSpec { stop_grace_ms, ..Default::default() });
        pb::ServiceSpec { name: "web".into(), container, mode: Some(Mode::Replicas(2)), ..Default::default() }
    }

    #[test]
    fn an_absent_number_has_its_default_and_a_zero_stays() {
        for (sent, expected) in [(None, (10_000, 5_000, 1)), (Some(0), (0, 0, 0))] {
            let mut asked = pb::ServiceSpec {
                restart: Some(pb::RestartPolicy { delay_ms: sent.map(u64::from), ..Default::default() }),
                update: Some(pb::UpdatePolicy { parallelism: sent, ..Default::default() }),
                ..spec(sent.map(u64::from))
            };
            asked.fill_defaults(|| Some(spec(Some(5))));
            let (container, restart, update) =
                (asked.container.unwrap(), asked.restart.unwrap(), asked.update.unwrap());
            assert_eq!((container.stop_grace_ms(), restart.delay_ms(), update.parallelism()), expected);
        }
    }

    #[test]
    fn the_smallest_job_with_a_secret_can_run_and_be_sent_again() {
        let container = Some(pb::ContainerSpec { files: vec![pb::FileMount::default()], ..Default::default() });
        let mut asked = pb::ServiceSpec { container, job: Some(pb::Job::default()), ..Default::default() };
        asked.fill_defaults(|| Some(spec(None)));
        assert_eq!((asked.mode, asked.restart.unwrap().condition.as_str()), (Some(Mode::Replicas(2)), "none"));
        assert_eq!(asked.container.unwrap().files[0].mode, Some(0o444));
    }

    #[test]
    fn the_proto_file_names_its_own_revision() {
        let named = format!("this file is revision {}.", crate::SPEC_REVISION);
        assert!(include_str!("../shoal/v1/control.proto").contains(&named));
    }
}
