//! Expands the short forms of list items, and says which items replace each other when files are merged.

use shoal_common::Invalid;

use crate::{
    Position,
    diagnostic::Report,
    tree::{Map, Node},
};

type Fields = Vec<(&'static str, String)>;

/// Accepts an item that has no short form.
pub(crate) fn map(node: Node, _: &mut Report) -> Result<Vec<Node>, Invalid> {
    Ok(vec![node])
}

/// Expands a string to its long form with `read`. A map is a long form already.
fn long(node: Node, read: impl FnOnce(&str) -> Result<Fields, Invalid>) -> Result<Node, Invalid> {
    match node.as_text() {
        Some(text) => Ok(Node::map(read(text)?, &node.at)),
        None => Ok(node),
    }
}

fn under(node: Node, key: &'static str) -> Result<Vec<Node>, Invalid> {
    Ok(vec![long(node, |text| Ok(vec![(key, text.to_owned())]))?])
}

pub(crate) fn include(node: Node, _: &mut Report) -> Result<Vec<Node>, Invalid> {
    under(node, "path")
}

pub(crate) fn env_file(node: Node, _: &mut Report) -> Result<Vec<Node>, Invalid> {
    under(node, "path")
}

pub(crate) fn extends(node: Node, _: &mut Report) -> Result<Vec<Node>, Invalid> {
    under(node, "service")
}

/// Expands a service's reference to a secret or a config.
pub(crate) fn grant(node: Node, _: &mut Report) -> Result<Vec<Node>, Invalid> {
    under(node, "source")
}

pub(crate) fn ulimit(node: Node, _: &mut Report) -> Result<Vec<Node>, Invalid> {
    Ok(vec![long(node, |text| Ok(vec![("soft", text.to_owned()), ("hard", text.to_owned())]))?])
}

/// Expands `SOURCE[:TARGET][:PERMISSIONS]`.
pub(crate) fn device(node: Node, _: &mut Report) -> Result<Vec<Node>, Invalid> {
    let read = |text: &str| {
        let parts: Vec<&str> = text.split(':').collect();
        let (source, target, permissions) = match parts[..] {
            [source] => (source, source, "rwm"),
            [source, target] if target.starts_with('/') => (source, target, "rwm"),
            [source, permissions] => (source, source, permissions),
            [source, target, permissions] => (source, target, permissions),
            _ => return Err(Invalid::new("devices", text, "SOURCE:TARGET:PERMISSIONS, as in /dev/sda:/dev/xvda:rwm")),
        };
        Ok(vec![("source", source.into()), ("target", target.into()), ("permissions", permissions.into())])
    };
    Ok(vec![long(node, read)?])
}

/// Expands `[SOURCE:]TARGET[:OPTIONS]`.
pub(crate) fn mount(node: Node, report: &mut Report) -> Result<Vec<Node>, Invalid> {
    let at = node.at.clone();
    let read = |text: &str| {
        let bad = |expected: &str| Invalid::new("volumes", text, expected);
        let parts: Vec<&str> = text.split(':').collect();
        if parts.contains(&"") {
            return Err(bad("SOURCE:TARGET, or the TARGET alone"));
        }
        let (source, target, options) = match parts[..] {
            [target] => ("", target, ""),
            [source, target] => (source, target, ""),
            [source, target, options] => (source, target, options),
            _ => return Err(bad("SOURCE:TARGET:OPTIONS, as in data:/var/lib/data:ro")),
        };
        let kind = if source.starts_with(['.', '/', '~']) { "bind" } else { "volume" };
        let mut fields = vec![("type", kind.to_owned()), ("target", target.to_owned())];
        if !source.is_empty() {
            fields.push(("source", source.to_owned()));
        }
        for option in options.split(',').filter(|option| !option.is_empty()) {
            let (key, value) = match option {
                "ro" => ("read_only", "true"),
                "rw" => ("read_only", "false"),
                "nocopy" => ("volume.nocopy", "true"),
                "z" | "Z" => ("bind.selinux", option),
                "consistent" | "cached" | "delegated" => ("consistency", option),
                "private" | "rprivate" | "shared" | "rshared" | "slave" | "rslave" => ("bind.propagation", option),
                _ => {
                    no_option(option, "ro, rw, nocopy, z, Z, or one for propagation such as rslave", &at, report);
                    continue;
                }
            };
            fields.push((key, value.to_owned()));
        }
        Ok(fields)
    };
    Ok(vec![long(node, read)?])
}

/// Reports an unknown option only as a note, because Docker ignores it and real files have such options.
fn no_option(option: &str, expected: &str, at: &Position, report: &mut Report) {
    report.note(at, format!("the option {option:?} has no effect"), format!("expected {expected}"));
}

/// Converts `PATH[:OPTIONS]` of the key `tmpfs` to an item of `volumes`.
pub(crate) fn tmpfs(node: &Node, report: &mut Report) -> Node {
    let text = node.as_text().unwrap_or_default();
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    let mut fields: Fields = vec![("type", "tmpfs".into()), ("target", target.into())];
    for option in options.split(',').filter(|option| !option.is_empty()) {
        match option.split_once('=') {
            Some(("size", size)) => fields.push(("tmpfs.size", size.into())),
            Some(("mode", mode)) => fields.push(("tmpfs.mode", format!("0{mode}"))),
            Some(("uid", uid)) => fields.push(("tmpfs.x-shoal-uid", uid.into())),
            Some(("gid", gid)) => fields.push(("tmpfs.x-shoal-gid", gid.into())),
            _ if option == "exec" => fields.push(("tmpfs.x-shoal-exec", "true".into())),
            _ if option == "ro" => fields.push(("read_only", "true".into())),
            // Docker's tmpfs mounts have these options by default.
            _ if ["rw", "nosuid", "nodev", "noexec"].contains(&option) => {}
            _ => no_option(option, "size=BYTES, mode=OCTAL, uid=UID, gid=GID, exec, ro or rw", &node.at, report),
        }
    }
    Node::map(fields, &node.at)
}

/// Expands `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`, where both ports can be ranges.
pub(crate) fn port(node: Node, _: &mut Report) -> Result<Vec<Node>, Invalid> {
    let node = long(node, |text| {
        let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let (rest, target) = ports.rsplit_once(':').unwrap_or(("", ports));
        let (address, published) = rest.rsplit_once(':').unwrap_or(("", rest));
        let mut fields: Fields = vec![("target", target.into()), ("protocol", protocol.into())];
        if !published.is_empty() {
            fields.push(("published", published.into()));
        }
        if !address.is_empty() {
            fields.push(("host_ip", address.trim_matches(['[', ']']).into()));
        }
        Ok(fields)
    })?;
    let text = |key| node.get(key).and_then(Node::as_text).unwrap_or_default();
    if text("published") == "0" {
        // As in Docker, 0 means any free port.
        let mut node = node;
        node.take("published");
        return Ok(vec![node]);
    }
    if !text("target").contains('-') && !text("published").contains('-') {
        return Ok(vec![node]);
    }
    let (targets, published) = (range(text("target"))?, range(text("published"))?);
    let pairs: Vec<(u16, Option<u16>)> = match (targets.len(), published.len()) {
        (_, 0) => targets.into_iter().map(|target| (target, None)).collect(),
        // As in Docker, all ports of the range are published for the one target.
        (1, _) => published.into_iter().map(|port| (targets[0], Some(port))).collect(),
        (a, b) if a == b => targets.into_iter().zip(published.into_iter().map(Some)).collect(),
        (a, _) => {
            return Err(Invalid::new("ports", text("published"), format!("a range of {a} ports, as in the target")));
        }
    };
    let one = |(target, published): (u16, Option<u16>)| {
        let mut port = node.clone();
        *port.slot("target") = Node::text(target.to_string(), &node.at);
        match published {
            Some(0) | None => drop(port.take("published")),
            Some(published) => *port.slot("published") = Node::text(published.to_string(), &node.at),
        }
        port
    };
    Ok(pairs.into_iter().map(one).collect())
}

fn range(text: &str) -> Result<Vec<u16>, Invalid> {
    if text.is_empty() {
        return Ok(Vec::new());
    }
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.trim().parse::<u16>(), last.trim().parse::<u16>()) {
        (Ok(first), Ok(last)) if first <= last => Ok((first..=last).collect()),
        _ => Err(Invalid::new("ports", text, "a port from 1 to 65535, or a range such as 8000-8010")),
    }
}

fn text_of<'a>(map: &'a Map, key: &str) -> &'a str {
    map.get(key).and_then(Node::as_text).unwrap_or_default()
}

/// Gives a list item no identity, so merging files never replaces it.
pub(crate) fn unlike(_: &Map) -> Vec<String> {
    Vec::new()
}

pub(crate) fn path(map: &Map) -> Vec<String> {
    vec![text_of(map, "path").to_owned()]
}

pub(crate) fn subnet(map: &Map) -> Vec<String> {
    vec![text_of(map, "subnet").to_owned()]
}

pub(crate) fn target(map: &Map) -> Vec<String> {
    vec![text_of(map, "target").trim_end_matches('/').to_owned()]
}

/// Identifies a secret or config by its source, as Swarm does when it merges files, and by its target, as Compose does.
pub(crate) fn source_or_target(map: &Map) -> Vec<String> {
    let source = text_of(map, "source");
    let target = Some(text_of(map, "target")).filter(|target| !target.is_empty()).unwrap_or(source);
    vec![format!("source {source}"), format!("target {target}")]
}

pub(crate) fn published(map: &Map) -> Vec<String> {
    let protocol = Some(text_of(map, "protocol")).filter(|protocol| !protocol.is_empty()).unwrap_or("tcp");
    match (text_of(map, "published"), text_of(map, "target")) {
        ("" | "0", target) => vec![format!("to {target}/{protocol}")],
        (published, _) => vec![format!("at {published}/{protocol}")],
    }
}
