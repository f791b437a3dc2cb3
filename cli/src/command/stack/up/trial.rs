//! Asks the hosts of writable copies what a deploy would do to them. A change that cannot arrive refuses the deploy.

use data_encoding::HEXLOWER;
use digest_io::IoWrapper;
use futures::future::try_join_all;
use sha2::{Digest as _, Sha256};
use shoal_client::{Client, state::ClaimExt as _, volumes};
use shoal_common::copy::{CopyPath, Rules, Sent, covering};
use shoal_proto::{convert::sent_message, pb};
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    fs::{self, File},
    io,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
};
use tokio::time::timeout;

use super::{
    super::copies::{MERGE_TIMEOUT, NAMED_MAX, conflicts},
    found::{database_at, first_file, is_placeholder},
    git::would_ignore,
    pack::{Met, is_bytecode, is_closed, is_gits},
};
use crate::{
    failure::{Exit, Failure},
    out,
};

/// The files of this machine for one writable copy.
#[derive(Debug, Clone)]
pub(super) struct Copy {
    pub(super) at: CopyPath,
    pub(super) sent: Sent,
    pub(super) path: PathBuf,
    /// The path as the file writes it, and the same for the outermost one through which tasks write to it.
    pub(super) shown: String,
    pub(super) outer: String,
    /// Where such a task has it.
    pub(super) target: PathBuf,
    /// The paths inside it about which other mounts decide.
    pub(super) covered: Vec<PathBuf>,
    pub(super) met: Met,
}

/// Returns what the deploy says about the copies. Their uploads must have been sent. A silent host judges them when it returns.
pub(super) async fn run(client: &Client, mut copies: Vec<Copy>) -> Result<Vec<pb::SentFiles>, Failure> {
    let mut requests: BTreeMap<String, Vec<pb::SentFiles>> = BTreeMap::new();
    for copy in copies.iter().filter(|it| it.sent.rules.is_some()) {
        requests.entry(copy.at.volume.to_string()).or_default().push(copy.message());
    }
    let mut hosts = BTreeSet::new();
    if !requests.is_empty() {
        let nodes = client.control().list_nodes(pb::ListNodesRequest::default()).await?.into_inner().nodes;
        let is_up = |id| nodes.iter().any(|it| it.id == id && it.liveness() == pb::Liveness::Ready);
        let claims = volumes::claims(client, "").await?.into_iter().filter(|it| !it.is_missing() && is_up(it.node));
        hosts.extend(claims.filter(|it| requests.contains_key(&it.volume)).map(|it| (it.volume, it.node, it.host)));
    }
    let each = hosts.iter().map(|(volume, node, name)| {
        let request = pb::TryMergeRequest { volume: volume.clone(), files: requests[volume].clone() };
        async move {
            let failed =
                |why: &str| Failure::new(Exit::General, format!("{name} cannot try the files of {volume}: {why}"));
            let reply = timeout(MERGE_TIMEOUT, client.containers(Some(*node)).try_merge(request)).await;
            let reply = reply.map_err(|_| failed("it has not answered"))?.map_err(|it| failed(it.message()))?;
            Ok::<_, Failure>((volume, reply.into_inner().trials))
        }
    });
    let mut wrong = BTreeSet::new();
    for (volume, trials) in try_join_all(Vec::from_iter(each)).await? {
        for trial in trials {
            for copy in copies.iter_mut().filter(|it| it.at.volume.as_str() == volume && it.at.subpath == trial.subpath)
            {
                let judged = copy.judge(&trial);
                wrong.extend(judged.map_err(|why| Failure::usage(format!("cannot send {}: {why}", copy.shown)))?);
            }
        }
    }
    match wrong.is_empty() {
        true => Ok(copies.iter().map(Copy::message).collect()),
        false => Err(Failure::usage(Vec::from_iter(wrong).join("\n"))),
    }
}

/// Tells a user why a program may not read these paths inside the one that is shown as `top`.
pub(super) fn of_private(paths: &BTreeSet<PathBuf>, top: &str) -> Option<String> {
    let files = few(paths.iter(), top)?;
    Some(format!("only the container's user can read {files}, as on this machine; 'chmod o+rX' opens that to all"))
}

/// Names the first few paths inside the one that is shown as `top`. `None` if there are none.
fn few<'p>(paths: impl Iterator<Item = &'p PathBuf>, top: &str) -> Option<String> {
    let all = Vec::from_iter(paths.map(|it| inside(Path::new(top), it)));
    let named = all[..all.len().min(NAMED_MAX)].join(", ");
    match all.len().saturating_sub(NAMED_MAX) {
        _ if all.is_empty() => None,
        0 => Some(named),
        more => Some(format!("{named} and {more} more")),
    }
}

fn inside(top: &Path, path: &Path) -> String {
    let whole = if path.as_os_str().is_empty() { top.to_owned() } else { top.join(path) };
    whole.to_string_lossy().chars().map(|it| if it.is_control() { '?' } else { it }).collect()
}

impl Copy {
    pub(super) fn message(&self) -> pb::SentFiles {
        sent_message(&self.at, self.sent.clone())
    }

    /// Names what the tasks do not get, unless the file says what they have instead. A new volume has nothing to keep.
    pub(super) fn notes(&self, has_volume: bool) -> Vec<String> {
        let note = |paths: &BTreeSet<PathBuf>, why: &str| {
            let open =
                || paths.iter().filter(|it| if has_volume { !self.is_decided(it) } else { !self.is_covered(it) });
            let (files, mount) = (few(open(), &self.shown)?, self.mount_of(open().next()?));
            Some(format!(
                "not sent, because {why}: {files}; to send one, add a line like '{mount}' to each service that mounts {}",
                self.outer
            ))
        };
        let both =
            [note(&self.met.ignored, "Git ignores it"), note(&self.met.databases, "it is an untracked database")];
        both.into_iter().flatten().collect()
    }

    fn mount_of(&self, path: &Path) -> String {
        format!("{}:{}:ro", inside(Path::new(&self.shown), path), inside(&self.target, path))
    }

    fn is_covered(&self, path: &Path) -> bool {
        self.covered.iter().any(|it| path.starts_with(it))
    }

    fn is_kept(&self, path: &Path) -> bool {
        self.sent.rules.iter().any(|rules| covering(&rules.kept, path).is_some())
    }

    fn is_decided(&self, path: &Path) -> bool {
        self.is_covered(path) || self.is_kept(path)
    }

    /// Returns why the deploy is refused, and completes the rules with what only this checkout knows.
    fn judge(&mut self, trial: &pb::MergeTrial) -> io::Result<Vec<String>> {
        let dropped = BTreeMap::from_iter(trial.dropped.iter().map(|it| (Path::new(OsStr::from_bytes(&it.path)), it)));
        let mut wrong = Vec::new();
        for root in self.met.ignored.iter().filter(|it| !self.is_decided(it)) {
            let Some(file) = self.other_version(root, &dropped, trial.has_more) else { continue };
            let (shown, at) = (Path::new(&self.shown), inside(&self.target, root));
            wrong.push(format!(
                "your {} cannot arrive, because Git ignores it, and the tasks have the files of an earlier 'up' there. To run yours, add \
                 '{}' to each service that mounts {}. To run the cluster's, give one of them 'x-shoal-keep: [{at}]'",
                inside(shown, &file),
                self.mount_of(root),
                self.outer
            ));
        }
        let (kept, unclear) = self.newly_ignored(&dropped)?;
        if let Some(files) = few(unclear.iter(), &self.shown) {
            wrong.push(format!(
                "Git has tracked {files}, and now ignores that, so it may be data. To keep the cluster's, give a service \
                 'x-shoal-keep: [{}]'. Otherwise remove it with 'shoal compose exec'",
                Vec::from_iter(unclear.iter().map(|it| format!("{:?}", inside(&self.target, it)))).join(", ")
            ));
        }
        let (private, public) = self.other_readers(&dropped);
        of_private(&private, &self.shown).into_iter().filter(|_| wrong.is_empty()).for_each(out::note);
        if let Some(rules) = &mut self.sent.rules {
            add(&mut rules.kept, kept);
            add(&mut rules.private, private);
            add(&mut rules.public, public);
        }
        let open = [&trial.edited, &trial.databases].map(|files| {
            let pb::FileList { mut first, mut count } = files.clone()?;
            count -= first.extract_if(.., |it| self.is_kept(Path::new(it))).count() as u64;
            (!first.is_empty()).then_some(pb::FileList { first, count })
        });
        wrong.extend(conflicts(&self.target, open.each_ref()));
        Ok(wrong)
    }

    /// A file at or below an ignored path that differs from what was sent there. With `has_more`, the list lacks some of that.
    fn other_version(&self, root: &Path, dropped: &Dropped<'_>, has_more: bool) -> Option<PathBuf> {
        let is_exempt =
            |it: &Path| self.is_decided(it) || is_bytecode(it) || database_at(&self.path.join(it)).is_some();
        let sent = Vec::from_iter(dropped.range(root..).take_while(|(it, _)| it.starts_with(root)));
        let is_own =
            |path: &Path, it: &pb::DroppedFile| !is_exempt(path) && (!it.was_tracked || self.path.join(path).exists());
        if let Some((path, _)) = sent.iter().find(|(path, it)| is_own(path, it) && self.differs(path, it)) {
            return Some(path.to_path_buf());
        }
        let is_known = |it: &Path| is_exempt(it) || dropped.contains_key(it) || self.path.join(it).is_symlink();
        if has_more || is_known(root) {
            return None;
        }
        // A build may also leave its files beside their sources.
        let is_alike = |it: &Path| {
            root.extension().is_some() && (it.parent(), it.extension()) == (root.parent(), root.extension())
        };
        match self.path.join(root).is_dir() {
            true => sent
                .iter()
                .any(|(path, it)| is_own(path, it))
                .then(|| first_file(&self.path, root, &is_known).ok()?)?,
            false => dropped.keys().any(|it| is_alike(it) && self.met.ignored.contains(*it)).then(|| root.to_owned()),
        }
    }

    /// Whether this checkout lacks the version that was sent. A file that cannot be read counts as that.
    fn differs(&self, path: &Path, sent: &pb::DroppedFile) -> bool {
        let (path, mut sum) = (self.path.join(path), IoWrapper(Sha256::new()));
        match fs::metadata(&path).map(|it| it.is_file()) {
            Ok(true) => {
                let read = File::open(path).and_then(|mut it| io::copy(&mut it, &mut sum));
                read.is_ok() && HEXLOWER.encode(&sum.0.finalize()) != sent.sha256
            }
            found => found.err().is_none_or(|it| it.kind() == io::ErrorKind::NotFound),
        }
    }

    /// What the merge would remove, although Git ignores it. Returns what stays, and what may have been removed on purpose.
    fn newly_ignored(&self, dropped: &Dropped<'_>) -> io::Result<(BTreeSet<PathBuf>, BTreeSet<PathBuf>)> {
        let removed = dropped.iter().filter(|(_, it)| it.is_removed && !self.sent.overwrites).map(|(path, _)| *path);
        let is_ignored_here =
            |path: &&Path| path.ancestors().any(|it| self.met.ignored.contains(it)) && self.path.join(path).exists();
        let (mut kept, others): (Vec<_>, Vec<_>) = removed.partition(is_ignored_here);
        let is_plain = |path: &&Path| {
            path.ancestors().skip(1).all(|it| it.file_name().is_none() || !self.path.join(it).is_symlink())
        };
        // A project that tracks ignored files beside them removes such files too.
        let parents = BTreeSet::from_iter(others.iter().map(|it| it.parent()));
        let tracked = self.met.statuses.iter().filter(|(path, it)| it.is_tracked() && parents.contains(&path.parent()));
        let tracked = Vec::from_iter(tracked.map(|(path, _)| path.as_path()).filter(|it| !is_placeholder(it)));
        let ignored =
            would_ignore(&self.path, &Vec::from_iter(others.iter().copied().filter(is_plain).chain(tracked.clone())))?;
        let forced = BTreeSet::from_iter(tracked.iter().filter(|it| ignored.contains(**it)).map(|it| it.parent()));
        let (mut unclear, mut with_code) = (Vec::new(), BTreeSet::new());
        for path in others {
            match (ignored.contains(path) && !is_gits(path), dropped[path].was_tracked) {
                (true, false) => kept.push(path),
                (true, true) if !forced.contains(&path.parent()) => unclear.push(path),
                _ => with_code.extend(path.ancestors()),
            }
        }
        let is_free =
            |it: &&Path| it.file_name().is_some() && !with_code.contains(it) && !self.met.statuses.contains_key(*it);
        let outermost = |path: &Path| Some(path.ancestors().take_while(is_free).last()?.to_owned());
        Ok((kept.into_iter().filter_map(outermost).collect(), unclear.into_iter().filter_map(outermost).collect()))
    }

    /// The files of an earlier `up` that have other readers here than in the volume: those that are private here, and the others.
    fn other_readers(&self, dropped: &Dropped<'_>) -> (BTreeSet<PathBuf>, BTreeSet<PathBuf>) {
        let is_private = |path: &&Path| match path.file_name().is_none() || self.met.statuses.contains_key(*path) {
            true => self.met.closed.contains(*path),
            false => fs::symlink_metadata(self.path.join(path)).is_ok_and(|it| is_closed(&it)),
        };
        let (mut private, mut public) = (BTreeSet::new(), BTreeSet::new());
        for (path, file) in dropped.iter().filter(|(path, _)| self.path.join(path).exists()) {
            match (path.ancestors().filter(is_private).last(), file.is_private) {
                (Some(closed), false) => _ = private.insert(closed.to_owned()),
                // Another checkout's file of this name says nothing about the cluster's.
                (None, true) if !self.differs(path, file) => _ = public.insert(path.to_path_buf()),
                (Some(_), true) | (None, _) => {}
            }
        }
        (private, public)
    }
}

type Dropped<'a> = BTreeMap<&'a Path, &'a pb::DroppedFile>;

/// Adds as many as a deploy may name, those near the top first.
fn add(listed: &mut BTreeSet<String>, paths: BTreeSet<PathBuf>) {
    let mut paths = Vec::from_iter(paths);
    paths.sort_by_key(|it| it.iter().count());
    let paths = paths.iter().map(|it| it.to_string_lossy().into_owned()).filter(|it| it.len() <= Rules::PATH_MAX_BYTES);
    listed.extend(paths.take(Rules::PATHS_MAX.saturating_sub(listed.len())));
}

#[cfg(test)]
mod tests {
    use super::{
        super::{found::find, pack::Source},
        *,
    };
    use std::process::Command;

    /// Judges a checkout against a copy into which each of `sent` has come with the content `1`, and from which it would be removed. A
    /// path that begins with `+` was tracked.
    fn judged(script: &str, sent: &[&str], kept: &[&str]) -> (String, Rules) {
        let project = tempfile::tempdir().unwrap();
        let script =
            format!("umask 022; git init -q; printf '.env\\ndist/\\nmedia/\\n' >.gitignore; git add .; {script}");
        assert!(Command::new("sh").args(["-ec", &script]).current_dir(project.path()).status().unwrap().success());
        let (path, contents) = (project.path().to_owned(), find(project.path()).unwrap());
        let source = Source { path: path.clone(), contents, is_copy: true, skips_ignored: true, ..Source::default() };
        let rules = Some(Rules { kept: kept.iter().map(|it| (*it).to_owned()).collect(), ..Rules::default() });
        let mut copy = Copy {
            at: "v/content".parse().unwrap(),
            sent: Sent { upload: String::new(), statuses: None, overwrites: false, rules },
            path,
            shown: "./".to_owned(),
            outer: "./".to_owned(),
            target: "/code".into(),
            covered: Vec::new(),
            met: source.pack().unwrap().met,
        };
        let sha256 = HEXLOWER.encode(&Sha256::digest("1\n"));
        let file = |path: &&str| pb::DroppedFile {
            path: path.trim_start_matches('+').into(),
            sha256: sha256.clone(),
            is_removed: true,
            was_tracked: path.starts_with('+'),
            is_private: path.starts_with("media"),
        };
        let wrong = copy.judge(&pb::MergeTrial { dropped: sent.iter().map(file).collect(), ..Default::default() });
        (wrong.unwrap().concat(), copy.sent.rules.unwrap())
    }

    #[test]
    fn another_version_of_an_ignored_file_that_was_sent_is_refused_until_the_file_decides() {
        for (script, differs) in [
            ("true", ""),
            ("mkdir dist media; echo 1 >dist/a; echo 2 | tee .env media/p", ""),
            ("mkdir dist; echo 2 >dist/a", "./dist/a"),
            ("mkdir dist; echo 1 | tee dist/a dist/b", "./dist/b"),
            ("mkdir dist; echo 1 >dist/b; touch dist/.gitkeep; git add -f dist/.gitkeep", "./dist/a"),
        ] {
            let said = judged(script, &["dist/a"], &[]).0;
            assert_eq!(said.split(' ').nth(1).unwrap_or_default(), differs, "{script}");
            assert!(said.is_empty() || said.contains("'./dist:/code/dist:ro'") && said.contains("[/code/dist]"));
            assert_eq!(judged(script, &["dist/a"], &["dist"]).0, "");
        }
    }

    #[test]
    fn what_git_now_ignores_stays_and_becomes_private_if_it_is_so_here() {
        let sent = [".env", "media/a/1", "media/b", "old/code", "old/.env", "link/a"];
        let rules = judged("echo 1 >.env; chmod 600 .env; ln -s . link", &sent, &[]).1;
        assert_eq!(Vec::from_iter(rules.kept), [".env", "media", "old/.env"]);
        assert_eq!(Vec::from_iter(rules.private), [".env"]);
        assert_eq!(Vec::from_iter(judged("mkdir media; echo 1 >media/b", &["media/b"], &[]).1.public), ["media/b"]);
        assert_eq!(judged("mkdir media; echo 2 >media/b", &["media/b"], &["media"]).1.public, BTreeSet::new());
        assert_eq!(judged("true", &["+.git/logs/dist/a"], &[]), (String::new(), Rules::default()));
    }

    #[test]
    fn a_file_that_git_has_tracked_and_now_ignores_neither_stays_nor_goes_in_silence() {
        for (script, is_refused, is_kept) in [
            ("true", true, false),
            ("mkdir dist; echo 1 >dist/a", false, true),
            ("mkdir dist; echo 1 >dist/b; git add -f dist", false, false),
        ] {
            let (said, rules) = judged(script, &["+dist/a"], &[]);
            assert_eq!((said.contains(r#"["/code/dist"]"#), !rules.kept.is_empty()), (is_refused, is_kept), "{script}");
        }
    }
}
