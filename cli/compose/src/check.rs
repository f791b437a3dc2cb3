//! Checks a tree against the table of keys. Afterwards the tree has only keys that have an effect.

use crate::{
    Verdict,
    diagnostic::Report,
    keys::{KEYS, UNRESTRICTED, USUAL},
    shape::Rule,
    tree::{Node, Value},
};

/// How similar a key must be to be suggested, from 0 to 1.
const SIMILAR: f64 = 0.8;
/// The beginning of Shoal's own keys.
const OWN: &str = "x-shoal-";

pub(crate) fn check(rule: &Rule, node: &mut Node, report: &mut Report) {
    match &mut node.value {
        Value::Null | Value::Text { .. } => {}
        Value::List(items) => items.iter_mut().for_each(|item| check(rule, item, report)),
        Value::Map(map) => map.retain(|key, node| match rule.below(key) {
            Some(below) => stays(below, key, node, report),
            // Accept any key of a free-form map such as `labels`, and the extensions of others.
            None if rule.names().next().is_none() || (key.starts_with("x-") && !key.starts_with(OWN)) => true,
            None if key.starts_with(OWN) => {
                report.error(&node.at, format!("unknown key `{key}`"), advice_for_own(key));
                false
            }
            None => {
                let by_similarity = |name: &&str| (strsim::jaro_winkler(name, key) * 1000.0) as u32;
                let similar = rule.names().max_by_key(by_similarity);
                let advice = match similar.filter(|name| strsim::jaro_winkler(name, key) >= SIMILAR) {
                    Some(name) => format!("did you mean `{name}`?"),
                    None => format!("{} has no such key; your own keys begin with x-", rule.name),
                };
                report.error(&node.at, format!("unknown key `{key}`"), advice);
                false
            }
        }),
    }
}

/// Says where a key of Shoal's belongs, or which one it resembles.
fn advice_for_own(key: &str) -> String {
    let own = || KEYS.iter().filter_map(|it| it.path.rsplit_once('.')).filter(|(_, name)| name.starts_with(OWN));
    let places = Vec::from_iter(own().filter(|(_, name)| *name == key).map(|(place, _)| place.replace('*', "NAME")));
    if !places.is_empty() {
        return format!("it belongs directly under {}", places.join(" or "));
    }
    let similarity = |name: &str| strsim::jaro_winkler(&name[OWN.len()..], &key[OWN.len()..]);
    let similar = own().map(|(_, name)| name).max_by(|a, b| similarity(a).total_cmp(&similarity(b)));
    match similar.filter(|name| similarity(name) >= SIMILAR) {
        Some(name) => format!("did you mean `{name}`?"),
        None => format!("this version of Shoal has no such key; your own keys begin with x-, but not with {OWN}"),
    }
}

fn stays(rule: &Rule, key: &str, node: &mut Node, report: &mut Report) -> bool {
    // A key without a value sets nothing. But a name without a value declares an object with default settings.
    if node.is_nothing() && !rule.is_named {
        return false;
    }
    // `ipam: {driver: default}` is common and changes nothing, so the user gets no note about it.
    if matches!(rule.verdict, Verdict::Ignored(_))
        && node.as_text().is_some_and(|text| text == "default" || USUAL.contains(&(key, text)))
    {
        return false;
    }
    if matches!(rule.verdict, Verdict::Refused(_))
        && node.as_text().is_some_and(|text| UNRESTRICTED.contains(&(key, text)))
    {
        return false;
    }
    match rule.verdict {
        Verdict::Done => {}
        Verdict::Differs(how) => report.note(&node.at, format!("`{key}` works differently"), how),
        Verdict::Ignored(why) => report.note(&node.at, format!("`{key}` has no effect"), why),
        Verdict::Silent(_) => {}
        Verdict::Refused(instead) => report.error(&node.at, format!("`{key}` is not supported"), instead),
    }
    let has_effect = matches!(rule.verdict, Verdict::Done | Verdict::Differs(_));
    if has_effect {
        check(rule, node, report);
    }
    has_effect
}
