//! Compiles `shoal/v1/*.proto` with `protox`, so the machine needs no `protoc`. The same descriptors give the list of
//! all calls; `src/access.rs` says who may make them.

use protox::prost::Message as _;
use std::{
    error::Error,
    fmt::Write as _,
    path::{Path, PathBuf},
};

/// The messages that commands print as JSON.
const SHOWN: &[&str] = &[
    "TraceReply",
    "Hop",
    "TracedBackend",
    "Finding",
    "Overview",
    "HostSummary",
    "NetworkSummary",
    "ServiceSummary",
    "TaskSummary",
    "PathSummary",
    "MissingRule",
    "FloatingAddress",
    "RouteSummary",
    "SnapshotSummary",
    "HostLoad",
    "DroppedConnections",
    "Usage",
    "Series",
];

/// The messages whose highest field numbers `src/revision.rs` checks, each with its name there.
const REVISED: &[(&str, &str)] = &[
    ("service", "ServiceSpec"),
    ("container", "ContainerSpec"),
    ("mount", "Mount"),
    ("placement", "Placement"),
    ("update", "UpdatePolicy"),
    ("publish", "Publish"),
    ("network", "NetworkAttachment"),
];

fn main() -> Result<(), Box<dyn Error>> {
    let mut protos: Vec<PathBuf> = std::fs::read_dir("shoal/v1")?
        .map(|entry| entry.map(|e| e.path()))
        .collect::<Result<Vec<_>, _>>()?
        .into_iter()
        .filter(|p| p.extension().is_some_and(|e| e == "proto"))
        .collect();
    protos.sort();
    println!("cargo:rerun-if-changed=shoal/v1");
    let mut descriptors = protox::compile(&protos, ["."])?;
    #[cfg(feature = "next-level")]
    for file in &mut descriptors.file {
        // It has no comment for the new field, and the generator asks for one.
        file.source_code_info = None;
        for message in file.message_type.iter_mut().filter(|message| message.name() == "NodeAssignment") {
            let mut field = message.field[0].clone();
            (field.name, field.json_name, field.number) = (Some("next_level".into()), None, Some(1000));
            field.r#type = Some(9); // a string
            message.field.push(field);
        }
    }

    // (variant, path, whether the request is a stream)
    let mut calls = Vec::new();
    for file in &descriptors.file {
        for service in &file.service {
            for method in &service.method {
                let variant = format!("{}{}", service.name(), method.name());
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                calls.push((variant, path, method.client_streaming()));
            }
        }
    }
    let out = std::env::var("OUT_DIR")?;
    std::fs::write(Path::new(&out).join("calls.rs"), list(&calls)?)?;
    let mut highest = String::new();
    for (field, name) in REVISED {
        let messages = descriptors.file.iter().flat_map(|file| &file.message_type).filter(|it| it.name() == *name);
        let number = messages.flat_map(|it| &it.field).map(|it| it.number()).max().ok_or(*name)?;
        write!(highest, "{field}: {number}, ")?;
    }
    std::fs::write(Path::new(&out).join("highest.rs"), format!("Known {{ {highest}}}"))?;
    std::fs::write(Path::new(&out).join("descriptors.bin"), descriptors.encode_to_vec())?;

    // Many hosts get the same rows of these tables. Bytes look like a message on the wire, and can be encoded once for all.
    let messages = descriptors.file.iter_mut().flat_map(|file| &mut file.message_type);
    let assignments = messages.filter(|it| matches!(it.name(), "Assignment" | "AssignmentDelta"));
    for field in assignments.flat_map(|it| &mut it.field).filter(|it| matches!(it.name(), "ingress" | "entries")) {
        (field.r#type, field.type_name) = (Some(12), None); // bytes
    }

    let as_json = r#"#[derive(serde::Serialize)] #[serde(rename_all = "PascalCase")]"#;
    SHOWN
        .iter()
        .fold(tonic_prost_build::configure(), |build, name| build.type_attribute(format!(".shoal.v1.{name}"), as_json))
        .btree_map(".")
        // Encoded once, and shared by all messages that they are in.
        .bytes(".shoal.v1.Assignment")
        .bytes(".shoal.v1.AssignmentDelta")
        .bytes(".shoal.v1.EndpointsPart.content")
        .compile_fds(descriptors)?;
    Ok(())
}

fn list(calls: &[(String, String, bool)]) -> Result<String, std::fmt::Error> {
    let mut text = String::new();
    writeln!(text, "/// A call of one of the services, by service and method.")?;
    writeln!(text, "#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]\npub enum Call {{")?;
    for (variant, path, _) in calls {
        writeln!(text, "    /// `{path}`\n    {variant},")?;
    }
    writeln!(text, "}}\n\nimpl Call {{")?;
    writeln!(text, "    pub const ALL: &'static [Call] = &[")?;
    for (variant, ..) in calls {
        writeln!(text, "        Call::{variant},")?;
    }
    writeln!(text, "    ];\n")?;
    writeln!(
        text,
        "    /// The path in HTTP/2.\n    pub const fn path(self) -> &'static str {{\n        match self {{"
    )?;
    for (variant, path, _) in calls {
        writeln!(text, "            Call::{variant} => {path:?},")?;
    }
    writeln!(text, "        }}\n    }}\n")?;
    writeln!(text, "    pub fn of_path(path: &str) -> Option<Self> {{\n        Some(match path {{")?;
    for (variant, path, _) in calls {
        writeln!(text, "            {path:?} => Call::{variant},")?;
    }
    writeln!(text, "            _ => return None,\n        }})\n    }}\n")?;
    writeln!(
        text,
        "    /// Whether the request is a stream of messages.\n    pub const fn is_stream(self) -> bool {{\n        match self {{"
    )?;
    for (variant, _, streams) in calls {
        writeln!(text, "            Call::{variant} => {streams},")?;
    }
    writeln!(text, "        }}\n    }}\n}}")?;
    Ok(text)
}
