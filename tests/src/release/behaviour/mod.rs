//! What users of a release see when their projects lean on its defaults: exit statuses, where tasks run, who answers, and
//! what happens after an exit, a hang and a lost host.
//!
//! The cases are in `tests/testdata/behaviour`, and the answers of the last release in its `behaviour.json`.
//!
//! Answers are read from processes, files and clients, and never from Shoal's own status. A task counts as gone if a
//! control service has recovered twice since the fault.

mod case;
mod clusters;
mod phases;
mod process;
mod project;

use std::{
    collections::BTreeMap,
    env, fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};

use super::LAST_RELEASE;
use case::Case;

const FILE: &str = "behaviour.json";

/// The answers that this release changes on purpose: the case, the step, and the new answer. Each has its step under "Before
/// you upgrade" in the changelog. The next release empties this.
const CHANGED: &[(&str, &str, &str)] = &[];

/// By case, a line `STEP => ANSWER` for each step.
type Record = BTreeMap<String, Vec<String>>;

/// Adds the cases that it lacks to the record in a release's directory. Recorded answers stay as they are.
pub fn record(program: &Path, dir: &Path) -> anyhow::Result<()> {
    ensure!(dir.is_dir(), "there is no {}: record the whole release", dir.display());
    let mut record = read(dir)?.unwrap_or_default();
    let mut cases = Case::all(&data().join("cases"))?;
    cases.retain(|case| !record.contains_key(&case.name));
    ensure!(!cases.is_empty(), "{} has the answers of all cases", dir.display());
    for project in phases::run(&cases, program, program)? {
        eprintln!("--- {}\n{}", project.case.name, project.transcript);
        record.insert(project.case.name.clone(), project.answers);
    }
    Ok(fs::write(dir.join(FILE), serde_json::to_string_pretty(&record)? + "\n")?)
}

/// Fails unless `program` gives the answers of the last release. If `old` is that release's program, it deploys the cases, and
/// is then upgraded. `SHOAL_TEST_SCENARIO` selects the cases whose names contain its value.
pub fn judge(program: &Path, old: Option<&Path>) -> anyhow::Result<()> {
    let dir = data().with_file_name("releases").join(LAST_RELEASE);
    let expected = read(&dir)?.with_context(|| format!("{} has no {FILE}", dir.display()))?;
    let selected = env::var("SHOAL_TEST_SCENARIO").unwrap_or_default();
    let mut cases = Case::all(&data().join("cases"))?;
    cases.retain(|case| case.name.contains(&selected));
    ensure!(!cases.is_empty(), "no case is selected");
    for Case { name, .. } in &cases {
        ensure!(expected.contains_key(name), "{name} has no answers: run 'release.sh --behaviour {LAST_RELEASE}'");
    }
    let mut wrong = Vec::new();
    for project in phases::run(&cases, old.unwrap_or(program), program)? {
        let (name, seen) = (&project.case.name, &project.answers);
        let expected = &Vec::from_iter(expected[name].iter().map(|line| as_of_today(name, line)));
        if seen != expected {
            eprintln!("--- {name}\n{}", project.transcript);
            let only = |these: &[String], others: &[String], word: &str| -> String {
                these.iter().filter(|it| !others.contains(it)).map(|it| format!("\n  {word:<8} {it}")).collect()
            };
            wrong.push(format!("{name}{}{}", only(expected, seen, "recorded"), only(seen, expected, "seen")));
        }
    }
    ensure!(wrong.is_empty(), "{} of {} cases differ:\n{}", wrong.len(), cases.len(), wrong.join("\n"));
    Ok(())
}

fn as_of_today(case: &str, line: &str) -> String {
    let changed = CHANGED.iter().find(|(of, step, _)| *of == case && line.starts_with(&format!("{step} => ")));
    changed.map_or_else(|| line.to_owned(), |(_, step, answer)| format!("{step} => {answer}"))
}

fn read(dir: &Path) -> anyhow::Result<Option<Record>> {
    let path = dir.join(FILE);
    let parse = || -> anyhow::Result<Record> { Ok(serde_json::from_slice(&fs::read(&path)?)?) };
    path.exists().then(parse).transpose().with_context(|| format!("read {}", path.display()))
}

fn data() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/behaviour")
}
