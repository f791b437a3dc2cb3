mod law;

use super::{aside::VersionsAction, *};
use shoal_common::copy::{FileStatus, Rules, Sent, Statuses};
use std::{fs, process::Command};

/// A checkout, and the volume that has its copy.
struct Project(tempfile::TempDir);

impl Project {
    fn new(checkout: &str) -> Self {
        let project = Self(tempfile::tempdir().unwrap());
        project.sh(".", "mkdir -p checkout volume/content outside");
        project.sh("checkout", checkout);
        project
    }

    fn sh(&self, directory: &str, script: &str) -> String {
        let done =
            Command::new("sh").args(["-ec", script]).current_dir(self.0.path().join(directory)).output().unwrap();
        assert!(done.status.success(), "{script}: {}", String::from_utf8_lossy(&done.stderr));
        Vec::from_iter(String::from_utf8_lossy(&done.stdout).split_whitespace()).join(" ")
    }

    fn task(&self, script: &str) -> String {
        self.sh("volume/content", script)
    }

    fn files(&self) -> String {
        self.task("grep -r . . | cut -c3- | sort")
    }

    /// Keeps the checkout as the upload of this name.
    fn send(&self, upload: &str, edit: &str) {
        self.sh("checkout", &format!("{edit}; cp -a . ../{upload}"));
    }

    fn copied<T>(&self, instance: Option<u64>, work: impl FnOnce(Copied<'_>) -> T) -> T {
        work(Copied { path: &self.0.path().join("volume"), instance: instance.map(VolumeInstanceId) })
    }

    /// Starts a container whose files the log does not name, and returns the changes that were left out.
    fn start(&self, service: Option<&str>, upload: &str) -> String {
        let path = self.0.path().join(upload);
        let sent = SentFiles { path, upload: upload.to_owned(), service: service.map(str::to_owned), merge: None };
        self.copied(None, |it| it.prepare(Path::new("content"), &sent, (0, 0), true)).unwrap();
        self.copied(None, |it| it.report(Path::new("content"))).unwrap().conflicts.edited.first.join(" ")
    }

    /// Merges an upload of a client below feature level 9.
    fn release(&self, upload: &str, others: &[(&str, FileStatus)], overwrites: bool, instance: u64) -> MergeReport {
        let mut merge = merge_of(upload, others);
        (merge.sent.overwrites, merge.sent.rules) = (overwrites, None);
        self.merge(&merge, instance).unwrap()
    }

    fn merge(&self, merge: &Merge, instance: u64) -> io::Result<MergeReport> {
        self.copied(Some(instance), |copied| {
            assert!(copied.merge(merge, &self.0.path().join(&merge.sent.upload), &|| true)?);
            copied.report(&merge.subpath)
        })
    }

    fn trial(&self, merge: &Merge) -> Trial {
        self.copied(Some(1), |it| it.try_merge(merge, Some(&self.0.path().join(&merge.sent.upload)))).unwrap()
    }

    /// Returns them as `PATH@NUMBER`.
    fn versions(&self, path: &str, action: VersionsAction) -> String {
        let all = aside::act(&self.0.path().join("volume"), Path::new(path), None, action).unwrap();
        Vec::from_iter(all.iter().map(|it| format!("{}@{}", it.path.display(), it.number))).join(" ")
    }
}

/// Its files are committed, unless they are listed with another status.
fn merge_of(upload: &str, others: &[(&str, FileStatus)]) -> Merge {
    let listed = [("", FileStatus::Committed)].iter().chain(others).map(|(path, it)| ((*path).to_owned(), *it));
    let statuses = Statuses::new(listed.collect()).ok();
    let sent = Sent { upload: upload.to_owned(), statuses, overwrites: false, rules: Some(Rules::default()) };
    Merge { subpath: "content".into(), sent, is_one_off: false, is_rollback: false, spared: Vec::new() }
}

fn ruled(mut merge: Merge, wins: bool, kept: &[&str], private: &[&str]) -> Merge {
    let [kept, private] = [kept, private].map(|all| all.iter().map(|it| (*it).to_owned()).collect());
    merge.sent.rules = Some(Rules { wins, kept, private, ..Rules::default() });
    merge
}

const WEB: Option<&str> = Some("web");

#[test]
fn a_merge_changes_nothing_if_a_task_is_in_the_way_unless_its_user_a_rollback_or_a_restore_decides() {
    let (second, paths) = (merge_of("second", &[]), ["added", "both", "orphan", "uploads"]);
    let ours = "added:2 both:2 edited:2 new:2 own:task written:task";
    let theirs = "added:task both:task edited:2 new:2 orphan:task own:task uploads/a:task written:task";
    for (merge, instance, expected) in [
        (ruled(second.clone(), true, &[], &[]), 1, ours),
        (Merge { is_rollback: true, ..second.clone() }, 1, ours),
        (second.clone(), 2, ours),
        (ruled(second.clone(), false, &paths, &[]), 1, theirs),
    ] {
        let project = Project::new(
            "mkdir old uploads; for f in edited gone both written orphan deleted old/a; do echo 1 >$f; done",
        );
        project.send("first", "true");
        project.merge(&merge_of("first", &[]), 1).unwrap();
        project.task(
            "for f in both written orphan own added uploads/a; do echo task >$f; done; rm deleted; chmod -R 777 .",
        );
        project.send(
            "second",
            "rm -r gone orphan old uploads; ln -s /no uploads; for f in edited both added new; do echo 2 >$f; done",
        );
        let before = project.files();
        assert_eq!(project.trial(&second).conflicts.edited.first, paths);
        assert!(project.merge(&second, 1).unwrap_err().to_string().contains("a task has written \"added\""));
        assert_eq!(project.files(), before);

        assert_eq!(project.merge(&merge, instance).unwrap().conflicts, Conflicts::default());
        assert_eq!(project.files(), expected);
        assert_eq!(project.task("stat -c %a edited new; test ! -e old"), "777 644");
        let aside = if expected == ours { "added@1 both@1 orphan@1 uploads/a@1" } else { "" };
        assert_eq!(project.versions("", VersionsAction::List), aside);
    }
}

#[test]
fn a_change_that_release_0_4_has_withheld_blocks_no_start_and_arrives_once_it_can() {
    let project = Project::new("echo 1 >conf");
    project.send("first", "true");
    project.start(WEB, "first");
    project.task("echo task >conf");
    project.send("second", "echo 2 >conf");
    assert_eq!(project.start(WEB, "second"), "conf");
    let merge = merge_of("second", &[]);
    assert!(!project.trial(&merge).may_fail);
    assert_eq!(project.merge(&merge, 1).unwrap().conflicts.edited.first, ["conf"]);
    assert!(project.copied(Some(1), |it| it.has_had(&merge, false)).unwrap());
    project.task("rm conf");
    assert_eq!((project.merge(&merge, 1).unwrap(), project.files()), (MergeReport::default(), "conf:2".to_owned()));
}

#[test]
fn a_kept_path_gets_files_only_while_the_volume_has_nothing_there() {
    let project = Project::new("mkdir conf; echo 1 >conf/a");
    for (upload, edit, expected) in [
        ("first", "true", "conf/a:1"),
        ("second", "mkdir seed; echo 2 | tee conf/a conf/b seed/c", "conf/a:1 seed/c:2"),
        ("third", "rm -r conf seed", "conf/a:1 seed/c:2"),
    ] {
        project.send(upload, edit);
        let report = project.merge(&ruled(merge_of(upload, &[]), true, &["conf", "seed"], &[]), 1).unwrap();
        assert_eq!((report, project.files()), (MergeReport::default(), expected.to_owned()));
    }
}

#[test]
fn only_the_user_of_the_container_reads_private_files_also_those_that_an_earlier_release_has_opened() {
    let project = Project::new("echo 1 | tee .env key page");
    project.send("first", "true");
    project.release("first", &[(".env", FileStatus::Ignored)], false, 1);
    project.task("chown -R 33:33 .");
    project.send("second", "rm .env; echo 2 >new; chmod 600 key new");
    let merge = ruled(merge_of("second", &[]), false, &[], &[".env"]);
    project.merge(&merge, 1).unwrap();
    // The user, whether it has a service, whether it writes, and the owner afterwards.
    for (user, has_service, writes, owner) in [
        (0, true, true, 0),
        (7, true, false, 7),
        (1000, true, true, 1000),
        (0, true, true, 1000),
        (7, true, false, 1000),
        (7, false, true, 1000),
    ] {
        let (service, merge) = (has_service.then(String::new), Some(merge.clone()));
        let sent = SentFiles { path: PathBuf::new(), upload: String::new(), service, merge };
        project.copied(Some(1), |it| it.prepare(Path::new("content"), &sent, (user, user), writes)).unwrap();
        let expected = format!("600:{owner} 600:{owner} 600:{owner} 644:33");
        assert_eq!(project.task("stat -c %a:%u .env key new page"), expected);
    }
    project.send("third", "chmod 644 key; echo 3 >new");
    project.merge(&merge_of("third", &[]), 1).unwrap();
    assert_eq!(project.task("stat -c %a .env key new"), "600 644 600");
    project.release("first", &[], false, 1);
    assert_eq!(project.task("stat -c %a .env"), "600");
    project.send("opened", "true");
    let mut opened = ruled(merge_of("opened", &[]), false, &[".env"], &[]);
    opened.sent.rules.iter_mut().for_each(|it| it.public = it.kept.clone());
    project.merge(&opened, 1).unwrap();
    assert_eq!(project.task("stat -c %a .env"), "644");
}

#[test]
fn a_path_may_change_its_kind() {
    let project = Project::new("mkdir a; echo 1 >a/x; echo 1 >b; ln -s b c; echo 1 >run; echo 1 >$(printf '\\377')");
    project.send("first", "true");
    project.start(WEB, "first");
    project.task("mkdir forgotten");
    project.send("second", "rm -r a b c; echo 2 >forgotten; echo 2 >a; mkdir b; echo 2 >b/x; ln -s a c; chmod +x run");
    assert_eq!(project.start(WEB, "second"), "");
    assert_eq!(project.task("diff -r --no-dereference . ../../second; stat -c %a run"), "755");
}

#[test]
fn only_a_new_upload_of_a_service_changes_the_files_of_others() {
    let project = Project::new("true");
    (1..=3).for_each(|number| project.send(&number.to_string(), &format!("echo {number} >a")));
    for (service, upload, expected) in [
        (WEB, "1", "1"),
        (Some("worker"), "1", "1"),
        (WEB, "2", "2"),
        (Some("worker"), "1", "2"),
        (None, "3", "3"),
        (WEB, "2", "2"),
    ] {
        project.start(service, upload);
        assert_eq!(project.task("cat a"), expected);
    }
}

#[test]
fn the_files_go_to_the_first_user_who_gets_the_directory() {
    let project = Project::new("mkdir lib; echo 1 >lib/a");
    project.send("first", "true");
    project.start(Some("root"), "first");
    project.task("chown 1000:1001 .");
    project.start(WEB, "first");
    project.send("second", "mkdir new; echo 2 >new/b");
    project.start(WEB, "second");
    assert_eq!(project.task("find . -printf '%U:%G\\n' | sort -u"), "1000:1001");
}

#[test]
fn no_link_of_a_task_is_followed_and_a_damaged_record_loses_no_write() {
    let project = Project::new("mkdir lib; echo 1 >lib/a; echo 1 >lib/b; echo 1 >c; echo 1 >d");
    project.send("first", "true");
    project.start(WEB, "first");
    project
        .task("mv lib/* c ../../outside; rmdir lib; ln -s ../../outside lib; ln -s ../../outside/c c; rm d; mkfifo d");
    project.send("second", "rm lib/b; for f in lib/a lib/new c d; do echo 2 >$f; done");
    assert!(project.start(WEB, "second").contains("lib/a"));
    assert_eq!(project.sh("outside", "grep . *"), "a:1 b:1 c:1");

    project.task("rm lib c d; echo task >c");
    fs::write(project.0.path().join("volume/sent.json"), "{").unwrap();
    assert_eq!(project.start(WEB, "second"), "c");
    assert_eq!(project.files(), "c:task d:2 lib/a:2 lib/new:2");
}

#[test]
fn a_fresh_clone_removes_code_and_leaves_what_may_be_data() {
    use FileStatus::{Ignored, Omitted, Untracked};
    let project = Project::new("mkdir lib media; for f in code draft .env lib/a media/a; do echo 1 >$f; done");
    project.send("first", "true");
    let others = [("draft", Untracked), ("fetched", Untracked), (".env", Ignored), ("media", Ignored)];
    project.release("first", &others, false, 1);
    project.task("echo task >fetched");
    project.send("second", "echo task >fetched");
    project.release("second", &others, false, 1);
    project.send("clone", "rm -r code draft fetched .env lib/a media");
    let report = project.release("clone", &[("lib", Omitted)], false, 1);
    assert_eq!(project.files(), ".env:1 fetched:task lib/a:1 media/a:1");
    assert_eq!((report.kept.count, report.set_aside.first), (1, vec!["draft".to_owned()]));
    assert_eq!(project.release("clone", &[("lib", Omitted)], false, 1), MergeReport::default());
    assert_eq!(project.versions("", VersionsAction::Restore), "draft@1");
    assert_eq!(project.task("cat draft; ls .."), "1 content sent.json");
}

#[test]
fn a_release_that_goes_back_sets_aside_the_hotfix_that_it_had_fetched() {
    let project = Project::new("echo 1 >conf");
    project.send("good", "true");
    project.release("good", &[], false, 1);
    project.task("echo hotfix | tee conf made");
    project.send("failed", "echo hotfix | tee conf made");
    project.release("failed", &[], false, 1);
    assert_eq!(project.release("good", &[], false, 1).set_aside.first, ["made", "conf"]);
    project.versions("", VersionsAction::Restore);
    assert_eq!(project.files(), "conf:hotfix made:hotfix");
}

#[test]
fn a_file_that_an_earlier_client_has_sent_goes_only_if_git_tracked_it() {
    // If Git failed, the client of release 0.4 called each file untracked.
    let (project, untracked) = (Project::new("echo 1 | tee .env old page"), [("", FileStatus::Untracked)]);
    project.send("first", "true");
    project.release("first", &untracked, false, 1);
    project.send("clone", "rm .env; echo 1 >draft");
    let clone = merge_of("clone", &untracked);
    assert_eq!(Vec::from_iter(project.trial(&clone).dropped.iter().map(|it| it.is_removed)), [false]);
    assert_eq!(project.merge(&clone, 1).unwrap().kept.first, [".env"]);
    assert_eq!(
        project.copied(Some(1), |it| it.try_merge(&clone, None)).unwrap().dropped,
        project.trial(&clone).dropped
    );
    project.send("third", "rm draft old");
    project.merge(&merge_of("third", &untracked), 1).unwrap();
    assert_eq!(project.files(), ".env:1 page:1");
}

#[test]
fn an_inner_directory_gets_its_upload_again_after_an_outer_one_has_covered_it() {
    let project = Project::new("echo 1 >page");
    project.send("inner", "true");
    project.send("outer", "rm page; mkdir static; echo 2 >static/page");
    project.release("outer", &[], false, 1);
    for _ in 0..2 {
        project.merge(&Merge { subpath: "content/static".into(), ..merge_of("inner", &[]) }, 1).unwrap();
        assert_eq!(project.files(), "static/page:1");
        project.merge(&Merge { spared: vec!["content/static".into()], ..merge_of("outer", &[]) }, 1).unwrap();
        project.release("outer", &[], false, 1);
        assert_eq!(project.files(), "static/page:2");
    }
}

#[test]
fn the_first_merge_after_an_upgrade_from_0_3_removes_nothing() {
    let project = Project::new("echo 1 | tee a b");
    project.send("first", "true");
    project.start(WEB, "first");
    project.send("second", "rm a");
    assert_eq!(project.release("second", &[], true, 1).kept.first, ["a"]);
    assert_eq!(project.files(), "a:1 b:1");
}

#[test]
fn no_merge_touches_a_database_or_gives_it_a_foreign_journal() {
    let files = "a.db store pg/PG_VERSION pg/base pg/init.sql appendonlydir/1 zone.db";
    let project = Project::new(&format!("mkdir pg appendonlydir; for f in {files}; do echo 1 >$f; done"));
    project.send("first", "printf 'SQLite format 3\\0' >store; truncate -s 512 store; printf '\\1' >a.db");
    let others =
        [("", FileStatus::Untracked), ("pg/init.sql", FileStatus::Committed), ("store", FileStatus::Committed)];
    project.release("first", &others, true, 1);
    project.task("echo task >b.db-wal");
    project.send("second", &format!("for f in {files} a.db-wal store-journal b.db pg/new; do echo 2 >$f; done"));
    let second = ruled(merge_of("second", &others), true, &[], &[]);
    assert!(project.merge(&second, 1).unwrap_err().to_string().contains("is a database; x-shoal-keep"));
    assert_eq!(project.merge(&Merge { is_rollback: true, ..second }, 1).unwrap().conflicts.databases.count, 9);
    assert_eq!(project.task("cat zone.db pg/init.sql"), "2 2");
    project.send("third", "rm -r *");
    project.release("third", &[], true, 1);
    assert_eq!(project.task("grep -rl . | sort"), "a.db appendonlydir/1 b.db-wal pg/PG_VERSION pg/base store");
}

#[test]
fn the_first_and_the_last_versions_stay_and_all_of_tasks() {
    let project = Project::new("true");
    for number in 0..10 {
        project.send(&number.to_string(), &format!("echo {number} >a"));
        project.release(&number.to_string(), &[("a", FileStatus::Untracked)], true, 1);
        if number == 1 {
            project.task("echo task >a");
        }
    }
    assert_eq!(project.versions("", VersionsAction::List), "a@1 a@2 a@5 a@6 a@7 a@8 a@9");
    assert_eq!(project.task("cat ../aside/[12]-*/content/a"), "0 task");
    assert_eq!(project.versions("a", VersionsAction::Restore), "a@9");
    assert_eq!(project.task("cat a ../aside/10-*/content/a"), "8 9");
    project.versions("", VersionsAction::Delete);
    assert_eq!(project.task("ls .."), "content sent.json");
}

#[test]
fn a_copy_is_as_sent_until_a_task_writes_to_it() {
    for (write, expected) in [("mkdir empty", true), ("echo 2 >a", false), ("touch b", false), ("rm a", false)] {
        let project = Project::new("echo 1 >a");
        project.send("first", "true");
        project.release("first", &[], false, 1);
        project.task(write);
        let is_as_sent = Copied { path: &project.0.path().join("volume"), instance: None }.is_as_sent();
        assert_eq!(is_as_sent.unwrap(), expected, "{write}");
    }
}
