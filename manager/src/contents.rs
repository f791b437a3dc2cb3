//! Who sees what may hold passwords: environments, configs, the options of mounts, and the output of health checks.

use shoal_common::{
    health::{CHECK_AWAITED, CHECK_FAILED},
    user::{Access, Principal},
};
use shoal_proto::pb;
use std::collections::BTreeMap;

/// How much of an object's contents a caller sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sight {
    Contents,
    /// The names of variables.
    Names,
    /// Programs such as nginx-proxy would take an empty variable for a setting.
    Nothing,
}

impl Sight {
    /// Contents are for whoever may deploy the object's stack. Whoever can open a socket of the host is root there.
    pub(crate) fn of(principal: Principal, may_deploy: impl FnOnce() -> bool) -> Self {
        match principal {
            Principal::Root | Principal::DockerApi(_) | Principal::Container(_, Access::Write) => Self::Contents,
            Principal::User(_) if may_deploy() => Self::Contents,
            Principal::User(_) => Self::Names,
            Principal::Container(_, Access::Read) | Principal::Stranger => Self::Nothing,
        }
    }

    pub(crate) fn narrow_service(self, service: &mut pb::Service) {
        let earlier = service.earlier.iter_mut().filter_map(|earlier| earlier.spec.as_mut());
        for spec in service.spec.iter_mut().chain(earlier) {
            let sidecars = spec.sidecars.iter_mut().filter_map(|sidecar| sidecar.container.as_mut());
            spec.container.iter_mut().chain(sidecars).for_each(|container| self.narrow_spec(container));
        }
        service.update.iter_mut().for_each(|update| self.narrow_message(&mut update.message));
        self.narrow_message(&mut service.waits_for);
    }

    pub(crate) fn narrow_container(self, container: &mut pb::Container) {
        container.spec.iter_mut().flat_map(|spec| &mut spec.container).for_each(|spec| self.narrow_spec(spec));
        container.status.iter_mut().for_each(|status| self.narrow_message(&mut status.message));
    }

    fn narrow_spec(self, spec: &mut pb::ContainerSpec) {
        match self {
            Self::Contents => {}
            Self::Names => spec.env.values_mut().for_each(String::clear),
            Self::Nothing => spec.env.clear(),
        }
        spec.mounts.iter_mut().for_each(|mount| self.narrow_options(&mut mount.volume_options));
    }

    /// Each variable is `KEY=VALUE`.
    pub(crate) fn narrow_variables(self, variables: &mut Vec<String>) {
        match self {
            Self::Contents => {}
            Self::Names => variables.iter_mut().for_each(|it| it.truncate(it.find('=').map_or(it.len(), |at| at + 1))),
            Self::Nothing => variables.clear(),
        }
    }

    /// `o` has the options of mount(8), such as the password of a share.
    pub(crate) fn narrow_options(self, options: &mut BTreeMap<String, String>) {
        if self != Self::Contents {
            options.remove("o");
        }
    }

    /// The message of a starting or unhealthy task ends with the output of its check, which often repeats its variables.
    pub(crate) fn narrow_message(self, message: &mut String) {
        for start in [CHECK_FAILED, CHECK_AWAITED].into_iter().filter(|_| self != Self::Contents) {
            message.truncate(message.find(start).map_or(message.len(), |at| at + start.len()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_viewer_gets_names_and_a_container_not_even_those() {
        let pair = |key: &str, value: &str| BTreeMap::from([(key.to_owned(), value.to_owned())]);
        for (sight, has_names, has_values) in
            [(Sight::Contents, true, true), (Sight::Names, true, false), (Sight::Nothing, false, false)]
        {
            let mount = pb::Mount { volume_options: pair("o", "pass=hunter2"), ..Default::default() };
            let spec = pb::ContainerSpec { env: pair("KEY", "hunter2"), mounts: vec![mount], ..Default::default() };
            let mut container = pb::Container {
                spec: Some(pb::RunSpec { container: Some(spec), ..Default::default() }),
                status: Some(pb::RunStatus { message: format!("{CHECK_FAILED}: hunter2"), ..Default::default() }),
                ..Default::default()
            };
            let mut variables = vec!["KEY=hunter2=a".to_owned()];
            sight.narrow_container(&mut container);
            sight.narrow_variables(&mut variables);
            let shown = format!("{container:?} {variables:?}");
            assert_eq!(shown.matches("KEY").count(), if has_names { 2 } else { 0 }, "{shown}");
            assert_eq!(shown.matches("hunter2").count(), if has_values { 4 } else { 0 }, "{shown}");
        }
    }
}
