//! The `auth` and `allow` of routes, and the files that proxies get for routes.

use shoal_common::{
    Invalid, Name, ServiceId,
    file::{FileKind, FileName},
    route::{self, Route, passwords},
    service::ServiceSpec,
};
use std::{collections::BTreeSet, sync::Arc};

use crate::{
    command::{FileSpec, StackSpec},
    migration,
    reply::Rejection,
    state::{Service, Stack, State},
    table::{key_of, sides},
};

impl State {
    /// The spec of a rollback, in which each request meets the `auth` and `allow` that it meets now.
    pub(super) fn with_guards(&self, spec: &ServiceSpec) -> ServiceSpec {
        let mut spec = spec.clone();
        self.keep_guards(&mut [&mut spec.routes], |service| service.spec.name == spec.name);
        spec
    }

    fn keep_guards(&self, next: &mut [&mut Vec<Route>], is_replaced: impl Fn(&Service) -> bool) {
        let of = |wanted| {
            self.routes().filter(|(it, _)| is_replaced(it) == wanted).map(|(_, route)| route).collect::<Vec<_>>()
        };
        route::keep_guards(next, &of(true), &of(false));
    }

    /// The same for a stack. Its password files stay as they are too, so that no removed user returns.
    pub(super) fn stack_with_guards(&self, name: &Name, spec: &StackSpec) -> StackSpec {
        let mut spec = spec.clone();
        let mut next = Vec::from_iter(spec.services.iter_mut().map(|service| &mut service.spec.routes));
        self.keep_guards(&mut next, |it| self.stacks.get(name).is_some_and(|stack| stack.services.contains(&it.id)));
        let routes = spec.services.iter().flat_map(|service| &service.spec.routes);
        let secrets = routes.filter_map(|route| Some((FileKind::Secret, route.options.guard.auth.clone()?)));
        let is_own = |key: &(FileKind, FileName)| self.stacks.get(name).is_some_and(|stack| stack.files.contains(key));
        for key in BTreeSet::from_iter(secrets.filter(is_own)) {
            let Some((file, newest)) = self.files.get(&key).zip(self.newest_of(&key)) else { continue };
            let (labels, content, (kind, name)) = (file.labels.clone(), newest.content.clone(), key);
            let present = FileSpec { kind, name, labels, content, template: false };
            match spec.files.iter_mut().find(|old| (old.kind, &old.name) == (kind, &present.name)) {
                Some(old) => *old = present,
                None => spec.files.push(present),
            }
        }
        spec
    }

    /// Checks the routes after a whole command. `changed` are the services that have other routes than before.
    pub(super) fn check_options(&self, before: &State, changed: &BTreeSet<ServiceId>) -> Result<(), Rejection> {
        let files = BTreeSet::from_iter(before.files.diff(&self.files).map(|row| key_of(&row).clone()));
        let prunes = |[old, new]: [Option<&Arc<Stack>>; 2]| {
            new.is_some_and(|new| new.leaving.is_some() && old.is_none_or(|old| old.leaving != new.leaving))
        };
        let has_changed = !changed.is_empty() || before.stacks.diff(&self.stacks).any(|row| prunes(sides(&row)));
        if self.level < migration::HAS_ROUTE_OPTIONS || (!has_changed && files.is_empty()) {
            return Ok(());
        }
        if has_changed && self.routes().any(|(_, route)| route.weight.is_some()) {
            // Nothing can refuse the later removal of a pruned service.
            let (before, after) = (before.once_pruned(), self.once_pruned());
            let mut canaries = after.routes().filter(|(_, route)| route.weight.is_some());
            canaries.try_for_each(|(service, route)| after.check_canary(&before, &service.spec.name, route))?;
        }
        let mut judged = BTreeSet::new();
        for (service, route) in self.routes() {
            let named = route.files_of_proxy().map(|(kind, name)| (kind, name.clone()));
            judged.extend(named.filter(|key| changed.contains(&service.id) || files.contains(key)));
        }
        judged.iter().try_for_each(|key| self.check_file_of_proxy(key))?;
        let bytes = || self.files_of_proxies().filter_map(|it| self.newest_of(&it)).map(|it| it.content.0.len());
        match judged.first().filter(|_| bytes().sum::<usize>() > route::FILES_MAX_BYTES) {
            Some((kind, name)) => {
                let why =
                    format!("the password files and pages of all routes may have {} MiB", route::FILES_MAX_BYTES >> 20);
                Err(Invalid::because(kind.to_string(), name, why).into())
            }
            None => Ok(()),
        }
    }

    /// A proxy applies the `auth` and `allow` of each service of a route to all of its requests. So a canary's own would
    /// close the route for everybody, and the removal of the other service could open the canary.
    fn check_canary(&self, before: &State, service: &Name, canary: &Route) -> Result<(), Rejection> {
        let guard = &canary.options.guard;
        let main = Vec::from_iter(self.routes_at(canary).filter(|other| other.weight.is_none()));
        let why = if !guard.is_open() && !main.is_empty() && main.iter().all(|main| main.options.guard != *guard) {
            format!(
                "its canary {service} has another auth or allow; remove them there, because those of the route cover it"
            )
        } else if main.is_empty()
            && !before.sites().guard_at(canary).unwrap_or_default().is_open()
            && self.routes_at(canary).all(|it| it.options.guard.is_open())
            && before.has_route(service, canary)
        {
            format!(
                "its canary {service} would lose auth and allow; give them to the canary, or remove its route first"
            )
        } else {
            return Ok(());
        };
        Err(Invalid::because("route", canary.address(), why).into())
    }

    fn has_route(&self, service: &Name, route: &Route) -> bool {
        self.services.named(service.as_str()).is_some_and(|service| service.spec.routes.contains(route))
    }

    fn check_file_of_proxy(&self, key @ (kind, name): &(FileKind, FileName)) -> Result<(), Invalid> {
        let Some(newest) = self.newest_of(key) else { return Ok(()) };
        let why = if newest.template {
            "a proxy evaluates no template".to_owned()
        } else if newest.content.0.len() > route::FILE_MAX_BYTES {
            format!("a route's password file or page may have {} KiB", route::FILE_MAX_BYTES >> 10)
        } else if let (FileKind::Secret, Err(why)) = (kind, passwords::read(&newest.content.0)) {
            format!("a route has it as auth, but {why}")
        } else {
            return Ok(());
        };
        Err(Invalid::because(kind.to_string(), name, why))
    }
}
