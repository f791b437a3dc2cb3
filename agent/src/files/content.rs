//! Secrets and configs that are templates: the host fills in the values of each task.

use serde_json::{Map, Value, json};
use shoal_common::file::{FileKind, FileMount};
use shoal_proto::pb::SentFile;
use shoal_template::{Budget, Template};
use std::collections::BTreeMap;

/// The values that a template may refer to. `None` for a container that is not a task.
pub(crate) type Facts = Option<Value>;

/// The contents of the files, with their templates filled in. An error names the file.
pub(super) fn filled(
    files: &[FileMount],
    sent: Vec<SentFile>,
    facts: &Facts,
    env: &BTreeMap<String, String>,
) -> Result<Vec<Vec<u8>>, String> {
    let (mut values, mut budget) = (None, Budget::of_files());
    let mut contents = Vec::new();
    for (mount, file) in files.iter().zip(&sent) {
        if !file.template {
            contents.push(file.content.clone());
            continue;
        }
        let failed = |why: String| format!("cannot fill in the template of {} {}: {why}", mount.kind, mount.name);
        let facts =
            facts.as_ref().ok_or_else(|| failed("only the main container of a task can use templates".to_owned()))?;
        let values = values.get_or_insert_with(|| with_files(facts, files, &sent, env));
        let text = str::from_utf8(&file.content).map_err(|error| failed(error.to_string()))?;
        let text =
            Template::parse(text).and_then(|template| template.render_within(values, &mut budget)).map_err(failed)?;
        contents.push(text.into_bytes());
    }
    Ok(contents)
}

/// Adds what the functions `env`, `secret` and `config` look up. As in Swarm, the name of a file is that of its target.
fn with_files(facts: &Value, files: &[FileMount], sent: &[SentFile], env: &BTreeMap<String, String>) -> Value {
    let of = |kind: FileKind| -> Map<String, Value> {
        let all = files.iter().zip(sent).filter(|(mount, _)| mount.kind == kind);
        let named = all.map(|(mount, file)| {
            let below = if kind == FileKind::Secret { FileKind::SECRETS } else { "/" };
            let name = mount.target.strip_prefix(below).unwrap_or(&mount.target);
            (name.to_owned(), String::from_utf8_lossy(&file.content).into())
        });
        named.collect()
    };
    let mut values = facts.clone();
    values["env"] = json!(env);
    values["secret"] = of(FileKind::Secret).into();
    values["config"] = of(FileKind::Config).into();
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_finds_the_task_its_variables_and_its_other_files() {
        let mount = |kind: FileKind, name: &str| FileMount {
            kind,
            name: name.parse().unwrap(),
            version: 1,
            target: kind.default_target(name),
            uid: 0,
            gid: 0,
            mode: 0o444,
            on_change: Default::default(),
        };
        let files = [mount(FileKind::Config, "app.ini"), mount(FileKind::Secret, "password")];
        let sent = |text: &str| {
            let template = SentFile { content: text.into(), version: 1, template: true };
            vec![template, SentFile { content: b"{{hunter2".to_vec(), version: 1, template: false }]
        };
        let facts = Some(json!({ "Node": { "Hostname": "w1" } }));
        let env = [("SIZE".to_owned(), "3".to_owned())].into();
        let text = r#"{{.Node.Hostname}} {{env "SIZE"}} {{range $n := split "a,b" ","}}{{secret "password"}} {{end}}"#;
        let found = filled(&files, sent(text), &facts, &env).unwrap();
        assert_eq!(found, [b"w1 3 {{hunter2 {{hunter2 ".to_vec(), b"{{hunter2".to_vec()]);
        for (text, why) in [
            (r#"{{secret "key"}}"#, "cannot fill in the template of config app.ini: secret: there is no key"),
            ("{{.Task.Name}}", "cannot fill in the template of config app.ini: there is no field Task: "),
        ] {
            let wrong = filled(&files, sent(text), &facts, &env).unwrap_err();
            assert!(wrong.starts_with(why), "{wrong}");
        }
        assert!(filled(&files, sent("{{.}}"), &None, &env).unwrap_err().contains("only the main container"));
    }
}
