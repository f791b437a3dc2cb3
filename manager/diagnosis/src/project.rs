//! The remedies for a service that `shoal up` has made. They name the project's file and commands, because the next `up`
//! undoes a `service update`, and a `service rollback` leaves the other services at the failed release.

use shoal_common::{ServiceId, finding::Code, setting};
use shoal_proto::pb;
use shoal_state::{Rights, State};
use std::collections::BTreeMap;

/// The key of a Compose file for each flag of `service update` that a finding's command may have.
const SETTINGS: &[(&str, &str)] = &[
    ("--snapshot-every", "x-shoal-snapshots: {every: VALUE}"),
    ("--limit-memory", "deploy: {resources: {limits: {memory: VALUE}}}"),
    ("--limit-cpu", "deploy: {resources: {limits: {cpus: VALUE}}}"),
    ("--allow-from", "x-shoal-allow-from: [\"VALUE\"]"),
    ("--allow-to", "x-shoal-allow-to: [\"VALUE\"]"),
];

pub(crate) fn reword(state: &State, rights: Rights<'_>, findings: &mut [pb::Finding]) {
    let stacks =
        state.stacks.iter().flat_map(|(name, stack)| stack.services.iter().map(move |id| (*id, name.as_str())));
    let stacks: BTreeMap<ServiceId, &str> = stacks.collect();
    for finding in findings {
        // The object of `PolicyDrops` is the client, and its command may change the server.
        let name = update(&finding.command).map_or(finding.object.as_str(), |[.., service]| service);
        let service = state.services.named(name.split_once('.').map_or(name, |(service, _)| service));
        if let Some(service) = service.filter(|it| setting::is_of_up(&it.spec.labels) && rights.sees(*it))
            && let Some(project) = stacks.get(&service.id)
        {
            ProjectService { project, name: service.spec.name.as_str() }.reword(finding);
        }
    }
}

/// The flag, its value and the service of a `service update`.
fn update(command: &str) -> Option<[&str; 3]> {
    Vec::from_iter(command.strip_prefix("shoal service update ")?.split(' ')).try_into().ok()
}

/// `--force` only replaces tasks, so the service still equals its file.
fn departs_from_file(advice: &str) -> bool {
    advice.contains("service rollback")
        || advice.split("service update").skip(1).any(|rest| !rest.starts_with(" --force"))
}

struct ProjectService<'a> {
    project: &'a str,
    name: &'a str,
}

impl ProjectService<'_> {
    fn reword(&self, finding: &mut pb::Finding) {
        if let Some(remedy) = self.remedy(finding) {
            finding.remedy = remedy;
        }
        if finding.is(Code::UpdatePaused) {
            finding.command = format!("shoal stack history {}", self.project);
        } else if finding.is(Code::PortTaken) {
            finding.command = "shoal up".to_owned();
        } else if departs_from_file(&finding.command) {
            finding.command.clear();
        }
        for text in [&mut finding.remedy, &mut finding.command] {
            *text = self.with_commands(text);
        }
    }

    /// `None` if the name was shortened within the project's name.
    fn key(&self) -> Option<&str> {
        self.name.strip_prefix(self.project)?.strip_prefix('_')
    }

    /// `None` if the finding's own remedy suits a project.
    fn remedy(&self, finding: &pb::Finding) -> Option<String> {
        let (project, key) = (self.project, self.key().unwrap_or(self.name));
        let setting = update(&finding.command).and_then(|[flag, value, _]| {
            let (_, setting) = SETTINGS.iter().find(|(known, _)| *known == flag)?;
            Some(setting.replace("VALUE", value.trim_matches('\'')))
        });
        let edit = setting.map_or_else(|| format!("correct {key}"), |setting| format!("give {key} '{setting}'"));
        let edit = format!("{edit} in the Compose file of {project}, and run 'shoal up'");
        if finding.is(Code::UpdatePaused) || finding.is(Code::CrashLoop) {
            Some(format!(
                "fix the program or the Compose file of {project}, and run 'shoal up'; after a release, 'shoal stack \
                 rollback {project}' takes all of its services back"
            ))
        } else if !departs_from_file(&finding.remedy) && !departs_from_file(&finding.command) {
            None
        } else if finding.is(Code::NoSnapshots) {
            Some(format!("{edit}; write 0s if the data may be lost"))
        } else if finding.is(Code::PortTaken) {
            Some(format!("stop the program, or change the port in the Compose file of {project}; then run 'shoal up'"))
        } else if finding.is(Code::PolicyDrops) {
            Some(format!("if they should pass, {edit}; keep its other rules. Otherwise stop their client"))
        } else if departs_from_file(&finding.remedy) {
            Some(edit)
        } else {
            Some(format!("{}. For example, {edit}", finding.remedy))
        }
    }

    fn with_commands(&self, text: &str) -> String {
        let Self { project, name } = self;
        let text = text.replace("'shoal stack rollback'", &format!("'shoal stack rollback {project}'"));
        let Some(key) = self.key() else { return text };
        let verbs = [("logs", "logs"), ("logs --tail 50", "logs --tail 50")];
        verbs.iter().fold(text, |text, (of_service, verb)| {
            text.replace(&format!("service {of_service} {name}"), &format!("compose -p {project} {verb} {key}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use shoal_common::{label, service::Mode, unnamed::UnnamedVolumes, user::Principal};
    use shoal_state::{Command, StackService, StackSpec};

    use super::*;
    use crate::fixture::{apply, cluster, spec};

    /// `up` has made shop_web, and `stack deploy` has made bank_web.
    fn reworded(mut finding: pb::Finding) -> pb::Finding {
        let mut state = cluster();
        for (stack, unnamed) in [("shop", UnnamedVolumes::Keep), ("bank", UnnamedVolumes::Discard)] {
            let mut spec = spec(Mode::Replicated { replicas: 1 });
            (spec.name, spec.networks) = (format!("{stack}_web").parse().unwrap(), Vec::new());
            spec.container.labels.insert(label::STACK.to_owned(), stack.to_owned());
            if unnamed == UnnamedVolumes::Keep {
                setting::RESOLVE_SELF.turn_on(&mut spec.labels);
            }
            let services =
                vec![StackService { networks: Vec::new(), spec, after: Vec::new(), fixed: Default::default() }];
            let (name, spec) = (stack.parse().unwrap(), Box::new(StackSpec { services, ..StackSpec::default() }));
            apply(&mut state, Command::DeployStack { name, spec, prune: false, unnamed: Some(unnamed), commit: None });
        }
        reword(&state, state.rights(Principal::Root), std::slice::from_mut(&mut finding));
        finding
    }

    fn finding(code: Code, object: &str) -> pb::Finding {
        pb::Finding::new(code.as_str(), "w2", object, String::new())
    }

    #[test]
    fn no_code_advises_a_project_to_change_one_service() {
        for code in Code::ALL {
            for object in ["shop_web", "shop_web.1"] {
                let pb::Finding { remedy, command, .. } = reworded(finding(*code, object));
                let advice = format!("{remedy} {command}").replace("service update --force", "");
                for verb in ["update", "rollback", "scale", "rm"] {
                    assert!(!remedy.is_empty() && !advice.contains(&format!("service {verb}")), "{code}: {advice}");
                }
            }
            assert_eq!(reworded(finding(*code, "bank_web")), finding(*code, "bank_web"));
        }
    }

    #[test]
    fn a_remedy_has_the_projects_commands() {
        let of = |code| reworded(finding(code, "shop_web"));
        assert_eq!(of(Code::CrashLoop).command, "shoal compose -p shop logs --tail 50 web");
        assert_eq!(of(Code::LeaseMissing).command, "shoal service update --force shop_web");
        assert!(of(Code::UpdatePaused).remedy.contains("'shoal stack rollback shop'"));
        assert!(of(Code::NoSnapshots).remedy.starts_with("give web 'x-shoal-snapshots: {every: 1h}'"));
    }

    #[test]
    fn a_flag_becomes_a_key_of_the_service_that_it_would_change() {
        let of = |code, object, flags: &str| {
            reworded(pb::Finding { command: format!("shoal service update {flags}"), ..finding(code, object) })
        };
        for (code, object, flags, setting) in [
            (Code::OutOfMemory, "shop_web.1", "--limit-memory 64m shop_web", "{memory: 64m}"),
            (Code::PolicyDrops, "bank_web", "--allow-from bank_web:80 shop_web", r#"allow-from: ["bank_web:80"]"#),
            (Code::PolicyDrops, "shop_web", "--allow-to '[fd00::1/128]:80' shop_web", r#"["[fd00::1/128]:80"]"#),
        ] {
            let found = of(code, object, flags);
            assert!(found.remedy.contains(setting) && found.command.is_empty(), "{found:?}");
        }
        assert!(!of(Code::PolicyDrops, "shop_web", "--allow-from shop_web:80 bank_web").command.is_empty());
    }
}
