//! Gives the fields that a request leaves out the defaults of the command line.
//!
//! Clients and managers of earlier releases send no 0. So the conversions take an absent number for 0, and only a request that
//! names a later revision gets the defaults.

use shoal_common::{
    file::FileMount,
    port::Protocol,
    service::{ContainerSpec, RestartCondition, RestartPolicy, UpdatePolicy},
};

use crate::pb::{self, service_spec::Mode};

/// The first revision in which an absent number is its default.
const HAS_DEFAULTS: u32 = 4;

fn fill_container(container: &mut pb::ContainerSpec) {
    container
        .stop_grace_ms
        .get_or_insert(u64::try_from(ContainerSpec::DEFAULT_STOP_GRACE.as_millis()).unwrap_or(u64::MAX));
    for file in &mut container.files {
        file.mode.get_or_insert(FileMount::DEFAULT_MODE);
    }
}

impl pb::ServiceSpec {
    /// Fills in the defaults. Returns a warning if the request is too old for that, and so sets to 0 what the `present` spec
    /// of the service has otherwise.
    pub fn fill_defaults(&mut self, revision: u32, present: impl FnOnce() -> Option<Self>) -> Option<String> {
        if revision < HAS_DEFAULTS {
            let mut zeros = self.zeros();
            let known = (!zeros.is_empty()).then(present).flatten().map(|it| it.zeros()).unwrap_or_default();
            zeros.retain(|field| !known.contains(field));
            let (name, fields) = (&self.name, zeros.join(", "));
            return (!zeros.is_empty()).then(|| {
                format!("service {name} gets 0 for {fields}; in a request with revision {HAS_DEFAULTS}, an absent number has its default")
            });
        }
        let sidecars = self.sidecars.iter_mut().filter_map(|it| it.container.as_mut());
        self.container.iter_mut().chain(sidecars).for_each(fill_container);
        if self.job.is_some() && self.restart.get_or_insert_default().condition.is_empty() {
            self.restart.get_or_insert_default().condition = RestartCondition::OnFailure.to_string();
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
        None
    }

    /// The fields that are 0 or absent, although their default is not 0.
    fn zeros(&self) -> Vec<&'static str> {
        let mut containers = self.container.iter().chain(self.sidecars.iter().filter_map(|it| it.container.as_ref()));
        let is_at_once = |policy: &Option<pb::UpdatePolicy>| policy.as_ref().is_some_and(|it| it.parallelism() == 0);
        let all = [
            ("stop_grace_ms", containers.any(|it| it.stop_grace_ms() == 0)),
            ("restart.delay_ms", self.restart.as_ref().is_some_and(|it| it.delay_ms() == 0)),
            ("update.parallelism", is_at_once(&self.update)),
            ("rollback.parallelism", is_at_once(&self.rollback)),
        ];
        all.into_iter().filter(|(_, is_zero)| *is_zero).map(|(field, _)| field).collect()
    }
}

impl pb::RunSpec {
    /// Fills in the defaults, unless the request is too old for that.
    pub fn fill_defaults(&mut self, revision: u32) {
        if let Some(container) = self.container.as_mut().filter(|_| revision >= HAS_DEFAULTS) {
            fill_container(container);
        }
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
    fn a_zero_stays_and_an_earlier_client_hears_of_it_once() {
        for (sent, revision, present, expected, warns) in [
            (None, 4, None, 10_000, false),
            (Some(0), 4, None, 0, false),
            (None, 3, None, 0, true),
            (None, 0, Some(spec(Some(5))), 0, true),
            (None, 3, Some(spec(Some(0))), 0, false),
        ] {
            let mut asked = spec(sent);
            let warning = asked.fill_defaults(revision, || present);
            assert_eq!((asked.container.unwrap().stop_grace_ms(), warning.is_some()), (expected, warns));
        }
    }

    #[test]
    fn the_smallest_job_with_a_secret_can_run_and_be_sent_again() {
        let container = Some(pb::ContainerSpec { files: vec![pb::FileMount::default()], ..Default::default() });
        let mut asked = pb::ServiceSpec { container, job: Some(pb::Job::default()), ..Default::default() };
        asked.fill_defaults(4, || Some(spec(None)));
        assert_eq!((asked.mode, asked.restart.unwrap().condition.as_str()), (Some(Mode::Replicas(2)), "on-failure"));
        assert_eq!(asked.container.unwrap().files[0].mode, Some(0o444));
    }

    #[test]
    fn the_proto_file_names_its_own_revision() {
        let named = format!("this file is revision {}.", crate::SPEC_REVISION);
        assert!(include_str!("../shoal/v1/control.proto").contains(&named));
    }
}
