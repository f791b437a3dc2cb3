//! Turns a stack file into a request.

use shoal_common::{file::FileKind, service::Milestone};
use shoal_compose as compose;
use shoal_compose::{Diagnostic, Position, Severity, Spanned};
use shoal_proto::pb;
use std::collections::BTreeMap;

use super::file;

mod container;
mod network;
mod service;

/// Reads the content of a secret or config.
pub(crate) type Content<'a> = dyn Fn(&Spanned<compose::Payload>) -> Result<Vec<u8>, Diagnostic> + 'a;

/// What is external exists already, so the request has only its name. Also returns what works differently than the file
/// says.
pub(crate) fn deployment(
    stack: &compose::Stack,
    content: &Content<'_>,
) -> Result<(pb::DeployStackRequest, Vec<Diagnostic>), Vec<Diagnostic>> {
    let (project, mut wrong, mut notes) = (&stack.project, Vec::new(), Vec::new());
    let mut request =
        pb::DeployStackRequest { name: stack.name.clone(), revision: shoal_proto::SPEC_REVISION, ..Default::default() };
    for (name, network) in project.networks.iter().filter(|(_, network)| !network.external) {
        match network::spec(name, network) {
            Ok(spec) => request.networks.push(spec),
            Err(why) => wrong.push(why),
        }
    }
    for (kind, files) in [(FileKind::Secret, &project.secrets), (FileKind::Config, &project.configs)] {
        for (name, file) in files.iter().filter(|(_, file)| !file.external) {
            match content(file) {
                Ok(content) => {
                    let driver = file.template_driver.as_ref();
                    if let Some((driver, Err(why))) = driver.map(|driver| (driver, file::template(&content))) {
                        wrong.push(refused(&driver.at, format!("{name} is no template: {why}"), "change its content"));
                    }
                    request.files.push(pb::StackFile {
                        kind: kind.to_string(),
                        name: name.clone(),
                        labels: file.labels.clone(),
                        content,
                        template: driver.is_some(),
                    });
                }
                Err(why) => wrong.push(why),
            }
        }
    }
    for (name, service) in &project.services {
        request.dependencies.extend(service.depends_on.iter().map(|(on, dependency)| pb::Dependency {
            service: name.clone(),
            on: on.clone(),
            until: until(dependency.condition).to_string(),
        }));
        match service::spec(name, service, project, &mut notes) {
            Ok(spec) => request.services.push(spec),
            Err(why) => wrong.push(why),
        }
    }
    if wrong.is_empty() { Ok((request, notes)) } else { Err(wrong) }
}

fn until(condition: compose::Condition) -> Milestone {
    match condition {
        compose::Condition::Started => Milestone::Started,
        compose::Condition::Healthy => Milestone::Healthy,
        compose::Condition::Completed => Milestone::Completed,
    }
}

fn refused(at: &Position, problem: impl Into<String>, advice: impl Into<String>) -> Diagnostic {
    Diagnostic { at: at.clone(), severity: Severity::Error, problem: problem.into(), advice: advice.into(), more: 0 }
}

fn texts(values: &[Spanned<String>]) -> Vec<String> {
    values.iter().map(|value| value.value.clone()).collect()
}

fn values(map: &BTreeMap<String, Spanned<String>>) -> BTreeMap<String, String> {
    map.iter().map(|(key, value)| (key.clone(), value.value.clone())).collect()
}
