//! `policy …`.

use serde::Serialize;
use shoal_client::Client;
use shoal_common::policy::{ObservedFlow, Rule};
use shoal_flags::args::policy::Policy;
use shoal_proto::pb;
use std::{collections::BTreeMap, time::Duration};

use super::show;
use crate::{failure::Failure, out};

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Suggestion {
    network: String,
    policy: String,
    watched_seconds: u64,
    incomplete: bool,
    unseen: Vec<String>,
    services: Vec<Rules>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Rules {
    service: String,
    stack: String,
    /// The service's complete rules, as they must appear in the stack file.
    allow_from: Vec<String>,
    allow_to: Vec<String>,
    /// The flags of `service update` that add the rules that the service lacks.
    missing: Vec<String>,
}

pub(super) async fn run(client: &Client, verb: &Policy) -> Result<(), Failure> {
    let Policy::Suggest(a) = verb;
    let request = pb::SuggestPolicyRequest { network: a.network.clone() };
    let reply = client.control().suggest_policy(request).await?.into_inner();
    let suggestion = Suggestion {
        network: a.network.clone(),
        policy: reply.policy,
        watched_seconds: reply.watched_ms / 1000,
        incomplete: reply.is_incomplete,
        unseen: reply.unseen,
        services: reply.services.into_iter().map(rules).collect::<Result<_, _>>()?,
    };
    show::one(a.format.format.as_ref(), &suggestion, || suggestion.lines().iter().try_for_each(out::line))
}

fn rules(wire: pb::SuggestedRules) -> Result<Rules, Failure> {
    let flag = |flow: pb::Talk| {
        Ok(match ObservedFlow::try_from(flow)?.rule {
            Rule::From(rule) => format!("--allow-from {rule}"),
            Rule::To(rule) => format!("--allow-to {rule}"),
        })
    };
    let missing = wire.missing.into_iter().map(flag).collect::<Result<_, Failure>>()?;
    Ok(Rules {
        service: wire.service,
        stack: wire.stack,
        allow_from: wire.allow_from,
        allow_to: wire.allow_to,
        missing,
    })
}

impl Suggestion {
    /// Returns the shell commands, and then the keys for each stack file. All other lines are comments, both for a shell and in
    /// YAML.
    fn lines(&self) -> Vec<String> {
        let watched = shoal_common::text::duration(Duration::from_secs(self.watched_seconds));
        let mut lines = vec![format!(
            "# {} has learned for {watched}. What did not connect in that time has no rule here.",
            self.network
        )];
        if self.incomplete {
            lines.push(
                "# Some connections are left out: they exceed a limit, or come from stacks that you do not see.".into(),
            );
        }
        if !self.unseen.is_empty() {
            lines.push(format!(
                "# Never seen, so these may lack rules; run them before you enforce: {}",
                self.unseen.join(", ")
            ));
        }
        let lacking = || self.services.iter().filter(|rules| !rules.missing.is_empty());
        if lacking().next().is_none() {
            let why = if self.services.is_empty() { "It has seen no connection." } else { "No rule is missing." };
            lines.push(format!("# {why}"));
        }
        lines.extend(
            lacking().map(|rules| format!("shoal service update {} {}", rules.missing.join(" "), rules.service)),
        );
        let mut stacks: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for rules in self.services.iter().filter(|rules| !rules.stack.is_empty()) {
            stacks.entry(&rules.stack).or_default().extend(rules.keys());
        }
        for (stack, keys) in stacks {
            let head =
                format!("# For the file of the stack {stack}. Its next deploy removes rules that the file lacks.");
            lines.extend([String::new(), head, "services:".to_owned()].into_iter().chain(keys));
        }
        lines
    }
}

impl Rules {
    fn keys(&self) -> Vec<String> {
        let key = self.service.strip_prefix(&format!("{}_", self.stack)).unwrap_or(&self.service);
        let mut lines = vec![format!("  {key}:")];
        for (key, rules) in [("x-shoal-allow-from", &self.allow_from), ("x-shoal-allow-to", &self.allow_to)] {
            lines.extend((!rules.is_empty()).then(|| format!("    {key}:")));
            // Without quotes, YAML would refuse `::/0` or take `10:20` for a number.
            lines.extend(rules.iter().map(|rule| format!("      - {rule:?}")));
        }
        lines
    }
}
