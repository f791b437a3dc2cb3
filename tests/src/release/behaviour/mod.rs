//! What users of a release see when their projects lean on its defaults: exit statuses, where tasks run, who answers, and
//! what happens after an exit, a hang and a lost host.
//!
//! The cases are in `tests/testdata/behaviour`, and the answers of each release in its `behaviour.json`.

mod case;
mod clusters;
mod phases;
mod process;
mod project;
mod promise;

use std::{
    collections::BTreeMap,
    env, fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};

use case::Case;
pub use promise::Promise;

const FILE: &str = "behaviour.json";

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

/// Reads the records of all releases, and the list of differences.
pub fn promise() -> anyhow::Result<Promise> {
    let mut records = BTreeMap::new();
    for entry in fs::read_dir(data().with_file_name("releases"))? {
        let entry = entry?;
        records.extend(read(&entry.path())?.map(|record| (entry.file_name().to_string_lossy().into_owned(), record)));
    }
    let page = fs::read_to_string(data().join("../../../docs/upgrade.md"))?;
    Promise::new(records, &page).context("the list of differences in docs/upgrade.md is wrong")
}

/// Fails unless `program` gives the promised answers. With `from`, the name and the program of a release, that release
/// deploys the cases, and is then upgraded. `SHOAL_TEST_SCENARIO` selects the cases whose names contain its value.
pub fn judge(program: &Path, from: Option<(&str, &Path)>) -> anyhow::Result<()> {
    let (promise, release) = (promise()?, from.map(|(name, _)| name));
    let (mut cases, mut expected) = (Vec::new(), BTreeMap::new());
    let selected = env::var("SHOAL_TEST_SCENARIO").unwrap_or_default();
    for case in Case::all(&data().join("cases"))?.into_iter().filter(|case| case.name.contains(&selected)) {
        // A release need not have every case, but some release must.
        promise.answers(&case.name, None)?.with_context(|| format!("no release has answers for {}", case.name))?;
        if let Some(answers) = promise.answers(&case.name, release)? {
            expected.insert(case.name.clone(), answers);
            cases.push(case);
        }
    }
    ensure!(!cases.is_empty(), "no selected case has recorded answers");
    let mut wrong = Vec::new();
    for project in phases::run(&cases, from.map_or(program, |(_, old)| old), program)? {
        let (name, seen) = (&project.case.name, &project.answers);
        if !promise::agree(seen, expected[name]) {
            eprintln!("--- {name}\n{}", project.transcript);
            let only = |these: &[String], others: &[String], word: &str| -> String {
                these.iter().filter(|it| !others.contains(it)).map(|it| format!("\n  {word:<8} {it}")).collect()
            };
            wrong.push(format!(
                "{name}{}{}",
                only(expected[name], seen, "promised"),
                only(seen, expected[name], "seen")
            ));
        }
    }
    ensure!(wrong.is_empty(), "{} of {} cases differ:\n{}", wrong.len(), cases.len(), wrong.join("\n"));
    Ok(())
}

fn read(dir: &Path) -> anyhow::Result<Option<Record>> {
    let path = dir.join(FILE);
    let parse = || -> anyhow::Result<Record> { Ok(serde_json::from_slice(&fs::read(&path)?)?) };
    path.exists().then(parse).transpose().with_context(|| format!("read {}", path.display()))
}

fn data() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/behaviour")
}
