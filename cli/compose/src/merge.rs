//! Merges a later file into an earlier one, and a service into the service that it extends.
//!
//! Maps are merged by key, and lists are appended. But a port replaces one with the same published port, a mount
//! replaces one with the same target, and a secret or config replaces one with the same source or target. Commands and
//! health checks are replaced whole.

use std::collections::BTreeSet;

use crate::{
    shape::{Rule, Shape},
    tree::{Node, Tag, Value},
};

/// `rule` is `None` for values that no key of the table describes.
pub(crate) fn merge(rule: Option<&Rule>, earlier: Node, later: Node) -> Node {
    if later.tag.is_some() {
        return later;
    }
    if earlier.tag == Some(Tag::Reset) {
        return Node { tag: Some(Tag::Override), ..later };
    }
    let Some(rule) = rule else { return later };
    let tag = earlier.tag;
    let at = later.at.clone();
    let value = match (rule.shape, earlier.value, later.value) {
        (Shape::Command | Shape::Test, _, value) => value,
        (_, value, Value::Null) => value,
        (Shape::Driver, Value::Map(a), Value::Map(b))
            if b.contains_key("driver") && a.get("driver") != b.get("driver") =>
        {
            Value::Map(b)
        }
        (_, Value::Map(mut map), Value::Map(later)) => {
            for (key, node) in later {
                let node = match map.remove(&key) {
                    Some(earlier) => merge(rule.below(&key), earlier, node),
                    None => node,
                };
                map.insert(key, node);
            }
            Value::Map(map)
        }
        (Shape::Items(_, topics), Value::List(mut items), Value::List(later)) => {
            let of = |node: &Node| node.as_map().map(topics).unwrap_or_default();
            let replaced: BTreeSet<String> = later.iter().flat_map(of).collect();
            items.retain(|item| !of(item).iter().any(|topic| replaced.contains(topic)));
            items.extend(later);
            Value::List(items)
        }
        (_, Value::List(mut items), Value::List(later)) => {
            let present: BTreeSet<&Value> = items.iter().map(|item| &item.value).collect();
            let new: Vec<Node> = later.into_iter().filter(|node| !present.contains(&node.value)).collect();
            items.extend(new);
            Value::List(items)
        }
        (_, _, value) => value,
    };
    Node { value, at, tag }
}

/// Removes the values that are tagged `!reset`, and clears the tags of all others.
pub(crate) fn settle(node: &mut Node) {
    node.tag = None;
    match &mut node.value {
        Value::Null | Value::Text { .. } => {}
        Value::List(items) => {
            items.retain(|node| node.tag != Some(Tag::Reset));
            items.iter_mut().for_each(settle);
        }
        Value::Map(map) => {
            map.retain(|_, node| node.tag != Some(Tag::Reset));
            map.values_mut().for_each(settle);
        }
    }
}
