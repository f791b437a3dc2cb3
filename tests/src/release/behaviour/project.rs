//! A case in a lab: its directory, and the answers that its steps have given so far.

use std::{collections::BTreeSet, fs, path::PathBuf, time::Duration};

use anyhow::ensure;

use super::{
    case::{Action, Case, Phase},
    data,
    process::Process,
};
use crate::{Lab, Output, eventually, release::cluster::User};

/// How long a task that runs may take to get requests.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
const DONE: &str = "done";
const NONE: &str = "none";

#[derive(Debug)]
pub(super) struct Project<'a> {
    pub case: &'a Case,
    /// Each is `STEP => ANSWER`.
    pub answers: Vec<String>,
    /// The commands and their output, which explain a difference.
    pub transcript: String,
    dir: PathBuf,
    /// Where its commands run.
    host: &'static str,
    /// The deploys that have succeeded.
    deployed: Vec<&'a str>,
    old: Vec<Process>,
}

impl<'a> Project<'a> {
    pub(super) fn create(lab: &Lab, case: &'a Case) -> anyhow::Result<Self> {
        let dir = lab.dir("m1")?.join("projects").join(&case.name);
        fs::create_dir_all(&dir)?;
        fs::create_dir(dir.with_extension("outside"))?;
        case.files.iter().try_for_each(|(name, text)| fs::write(dir.join(name), text))?;
        let host = if case.is_apart() { "m2" } else { "m1" };
        Ok(Self {
            case,
            answers: Vec::new(),
            transcript: String::new(),
            dir,
            host,
            deployed: Vec::new(),
            old: Vec::new(),
        })
    }

    /// From now on, the tasks that run count as old.
    pub(super) fn mark_tasks(&mut self, lab: &Lab) {
        self.old = self.all_tasks(lab);
    }

    pub(super) fn go_through(&mut self, user: User<'_>, phase: Phase) -> anyhow::Result<()> {
        if phase == Phase::Again {
            for command in self.deployed.clone() {
                let answer = self.repeat(user, command)?;
                self.answers.push(format!("again deploy {command} => {answer}"));
            }
        }
        for step in self.case.steps.iter().filter(|step| step.phase == phase) {
            let answer = self.act(user, &step.action)?;
            self.answers.push(format!("{} => {answer}", step.text));
        }
        Ok(())
    }

    fn repeat(&mut self, user: User<'_>, command: &str) -> anyhow::Result<String> {
        let is_up = command.split(' ').next() == Some("up");
        let mut facts = Vec::new();
        if is_up {
            facts.push(format!("dry run: {}", status(&self.sh(user, &format!("{command} --dry-run"))?)));
        }
        // 0.2 has no history, and prints nothing.
        let history = r#"shoal stack history -q "$CASE" 2>/dev/null"#;
        let before = is_up.then(|| self.sh(user, history)).transpose()?;
        facts.push(status(&self.sh(user, command)?));
        if let Some(before) = before
            && before.stdout != self.sh(user, history)?.stdout
        {
            facts.push("a new release".to_owned());
        }
        facts.push(if self.all_tasks(user.lab) == self.old { "the same tasks" } else { "other tasks" }.to_owned());
        Ok(facts.join(", "))
    }

    fn act(&mut self, user: User<'_>, action: &'a Action) -> anyhow::Result<String> {
        let lab = user.lab;
        Ok(match action {
            Action::Run(command) => status(&self.sh(user, command)?),
            Action::Deploy(command) => {
                let ended = self.sh(user, command)?;
                self.deployed.extend(ended.status.success().then_some(command.as_str()));
                status(&ended)
            }
            Action::Print(command) => list(self.sh(user, command)?.stdout.lines().map(str::to_owned)),
            Action::Harm(service, fault) => match self.tasks(lab, service).first() {
                Some(task) => task.suffer(*fault).map(|()| DONE.to_owned())?,
                None => NONE.to_owned(),
            },
            Action::Await(service) => {
                Process::next(lab, &self.prefix(service), &self.old).map_or(NONE, |_| "it runs").to_owned()
            }
            Action::Tasks(service) => {
                let kind = |task: &Process| match (task.hangs(), self.old.contains(task)) {
                    (true, _) => "hung",
                    (false, true) => "old",
                    (false, false) => "new",
                };
                let kinds = Vec::from_iter(self.tasks(lab, service).iter().map(kind));
                let counted = |kind: &&str| format!("{} {kind}", kinds.iter().filter(|it| *it == kind).count());
                list(BTreeSet::from_iter(&kinds).into_iter().map(counted))
            }
            Action::Hosts(service) => self.hosts(lab, service).len().to_string(),
            Action::Where(service) => list(self.hosts(lab, service)),
            Action::Read(service, path) => list(
                self.tasks(lab, service)
                    .iter()
                    .map(|task| task.read(path).map_or("no file".to_owned(), |text| text.trim().replace('\n', " "))),
            ),
            Action::Ask(service, address) => self.ask(lab, service, address),
            Action::LoseManager => {
                lab.lab(["power-off", "m2"])?.success()?;
                self.host = "w3";
                DONE.to_owned()
            }
        })
    }

    /// A new task gets requests only after a while. Without a working task, there is nothing to wait for.
    fn ask(&self, lab: &Lab, service: &str, address: &str) -> String {
        let works = self.tasks(lab, service).iter().any(|task| !task.hangs());
        let answered = eventually("it answers", if works { ANSWER_TIMEOUT } else { Duration::ZERO }, || {
            let resolve = format!("{address}:127.0.0.1");
            let page = lab.exec("m1", ["curl", "-sSf", "-m", "3", "--noproxy", "*", "--resolve", &resolve, address])?;
            ensure!(page.stdout.starts_with(&self.prefix(service)), "{page}");
            Ok(())
        });
        answered.map_or(NONE, |()| service).to_owned()
    }

    fn sh(&mut self, user: User<'_>, command: &str) -> anyhow::Result<Output> {
        let variables = [
            format!("CASE={}", self.case.name),
            format!("PROGRAM={}", user.program.display()),
            format!("OUTSIDE={}", self.dir.with_extension("outside").display()),
        ];
        let script = format!("cd '{}' && . '{}/commands.sh' || exit\n{command}", self.dir.display(), data().display());
        let words = ["env"].into_iter().chain(variables.iter().map(String::as_str)).chain(["sh", "-c", &script]);
        let ended = user.lab.exec(self.host, words)?;
        self.transcript += &format!("$ {command}\n{}{}", ended.stdout, ended.stderr);
        Ok(ended)
    }

    fn prefix(&self, service: &str) -> String {
        format!("{}_{service}-", self.case.name)
    }

    fn all_tasks(&self, lab: &Lab) -> Vec<Process> {
        Process::all(lab, &format!("{}_", self.case.name))
    }

    fn tasks(&self, lab: &Lab, service: &str) -> Vec<Process> {
        Process::all(lab, &self.prefix(service))
    }

    fn hosts(&self, lab: &Lab, service: &str) -> BTreeSet<String> {
        self.tasks(lab, service).into_iter().map(|task| task.host).collect()
    }
}

fn status(ended: &Output) -> String {
    ended.status.code().map_or("killed".to_owned(), |code| format!("status {code}"))
}

fn list(items: impl IntoIterator<Item = String>) -> String {
    let items = Vec::from_iter(items);
    if items.is_empty() { NONE.to_owned() } else { items.join(", ") }
}
