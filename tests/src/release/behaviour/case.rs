//! A case: a small project, and what its user does and looks at. Each is a file in `tests/testdata/behaviour/cases`.
//!
//! Such a file has comments, then one step in each line, and then the project's files, each below a line `--- NAME`. A
//! step is a [`Phase`] and an [`Action`]. The file's name is the name of the stack.

use std::{fs, path::Path};

use anyhow::{Context as _, bail, ensure};

#[derive(Debug)]
pub(super) struct Case {
    pub name: String,
    pub steps: Vec<Step>,
    /// Each with its name.
    pub files: Vec<(String, String)>,
}

#[derive(Debug)]
pub(super) struct Step {
    pub phase: Phase,
    pub action: Action,
    /// The line, with single blanks.
    pub text: String,
}

/// The cases of a cluster end one phase before they begin the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The cluster is new. An upgrade, if any, follows this phase.
    First,
    /// It begins with the repetition of each [`Action::Deploy`] that has succeeded.
    Again,
    /// Programs end or hang.
    Fault,
    /// Whatever recovers from those faults has done so.
    Recovered,
    /// The host w2 is off, and whatever moves has done so. Tasks with the constraint `node.labels.movable==true` ran
    /// there, and may now run on w1.
    Lost,
}

/// Commands are lines of the shell, which can call the functions of `commands.sh`. `$OUTSIDE` is a directory outside of
/// the project. Services have their keys in the file.
#[derive(Debug)]
pub(super) enum Action {
    /// `run COMMAND`: its exit status.
    Run(String),
    /// `deploy COMMAND`: like `run`, but it is repeated unchanged.
    Deploy(String),
    /// `print COMMAND`: its output.
    Print(String),
    /// `end SERVICE 0`, `end SERVICE 1` or `hang SERVICE`: that happens to one of its tasks.
    Harm(String, Fault),
    /// `await SERVICE`: waits until a new task runs.
    Await(String),
    /// `tasks SERVICE`: how many are old, new and hung. An old one ran before the last upgrade, faults or loss.
    Tasks(String),
    /// `hosts SERVICE`: on how many hosts they run.
    Hosts(String),
    /// `where SERVICE`: on which hosts they run.
    Where(String),
    /// `read SERVICE PATH`: what each finds in that file.
    Read(String, String),
    /// `ask SERVICE NAME:PORT`: who answers a request that m1 gets.
    Ask(String, String),
    /// `lose manager`: switches the manager of the second cluster off. Later commands run on its worker, so only the last
    /// of its cases can do this.
    LoseManager,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    EndsWith0,
    EndsWith1,
    Hangs,
}

impl Case {
    /// In the order of their names.
    pub(super) fn all(dir: &Path) -> anyhow::Result<Vec<Self>> {
        let mut paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<anyhow::Result<Vec<_>>>()?;
        paths.sort();
        paths.iter().map(|path| Self::read(path).with_context(|| format!("read {}", path.display()))).collect()
    }

    fn read(path: &Path) -> anyhow::Result<Self> {
        let name = path.file_stem().and_then(|it| it.to_str()).context("its name is no text")?.to_owned();
        let text = fs::read_to_string(path)?;
        let mut parts = text.split("\n--- ");
        let lines = parts.next().unwrap_or_default().lines().filter(|line| !line.starts_with('#'));
        let steps = lines.map(Step::parse).collect::<anyhow::Result<_>>()?;
        let files = parts.filter_map(|part| part.split_once('\n'));
        let case = Self { name, steps, files: files.map(|(name, text)| (name.to_owned(), text.to_owned())).collect() };
        let is_run = |step: &Step| !case.is_apart() || matches!(step.phase, Phase::First | Phase::Again);
        ensure!(!case.steps.is_empty() && case.steps.iter().all(is_run), "it has no step, or one that would not run");
        Ok(case)
    }

    /// A case whose name begins with `apart-` asks about a whole cluster, and so runs in the second one. Those cases run one
    /// after the other, and have only the first two phases.
    pub(super) fn is_apart(&self) -> bool {
        self.name.starts_with("apart-")
    }
}

impl Step {
    fn parse(line: &str) -> anyhow::Result<Self> {
        let words = Vec::from_iter(line.split_whitespace());
        let phase = match words.first().copied() {
            Some("first") => Phase::First,
            Some("again") => Phase::Again,
            Some("fault") => Phase::Fault,
            Some("recovered") => Phase::Recovered,
            Some("lost") => Phase::Lost,
            _ => bail!("this step begins with no phase: {line}"),
        };
        let action = match words[1..] {
            ["run", ref command @ ..] => Action::Run(command.join(" ")),
            ["deploy", ref command @ ..] => Action::Deploy(command.join(" ")),
            ["print", ref command @ ..] => Action::Print(command.join(" ")),
            ["end", service, "0"] => Action::Harm(service.into(), Fault::EndsWith0),
            ["end", service, "1"] => Action::Harm(service.into(), Fault::EndsWith1),
            ["hang", service] => Action::Harm(service.into(), Fault::Hangs),
            ["await", service] => Action::Await(service.into()),
            ["tasks", service] => Action::Tasks(service.into()),
            ["hosts", service] => Action::Hosts(service.into()),
            ["where", service] => Action::Where(service.into()),
            ["read", service, path] => Action::Read(service.into(), path.into()),
            ["ask", service, address] => Action::Ask(service.into(), address.into()),
            ["lose", "manager"] => Action::LoseManager,
            _ => bail!("this step has no known action: {line}"),
        };
        Ok(Self { phase, action, text: words.join(" ") })
    }
}
