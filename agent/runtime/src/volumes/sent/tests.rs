mod law;

use super::{aside::VersionsAction, *};
use shoal_common::copy::{FileStatus, Sent, Statuses};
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

    /// Starts a container, and returns its warning.
    fn start(&self, service: Option<&str>, upload: &str) -> String {
        let (path, volume) = (self.0.path().join(upload), self.0.path().join("volume"));
        let sent = SentFiles { path, upload: upload.to_owned(), service: service.map(str::to_owned), merge: None };
        let copied = Copied { path: &volume, instance: None };
        copied.prepare(Path::new("content"), &sent).unwrap();
        copied.warning(Path::new("content"), &sent, Path::new("/code")).unwrap_or_default()
    }

    /// Merges an upload that the log names. Its files are committed, unless they are listed with another status.
    fn release(&self, upload: &str, others: &[(&str, FileStatus)], overwrites: bool, instance: u64) -> MergeReport {
        let listed = others.iter().chain(&[("", FileStatus::Committed)]).map(|(path, it)| ((*path).to_owned(), *it));
        let sent = Sent { upload: upload.to_owned(), statuses: Statuses::new(listed.collect()).ok(), overwrites };
        self.merge(sent, instance, |_| {})
    }

    fn merge(&self, sent: Sent, instance: u64, alter: fn(&mut Merge)) -> MergeReport {
        let mut merge =
            Merge { subpath: "content".into(), sent, is_one_off: false, is_rollback: false, spared: Vec::new() };
        alter(&mut merge);
        let copied = Copied { path: &self.0.path().join("volume"), instance: Some(VolumeInstanceId(instance)) };
        assert!(copied.merge(&merge, &self.0.path().join(&merge.sent.upload), &|| true).unwrap());
        copied.report(&merge.subpath).unwrap()
    }

    /// Returns them as `PATH@NUMBER`.
    fn versions(&self, path: &str, action: VersionsAction) -> String {
        let all = aside::act(&self.0.path().join("volume"), Path::new(path), None, action).unwrap();
        Vec::from_iter(all.iter().map(|it| format!("{}@{}", it.path.display(), it.number))).join(" ")
    }
}

const WEB: Option<&str> = Some("web");

#[test]
fn a_copy_follows_the_checkout_except_where_a_task_has_written() {
    let project =
        Project::new("mkdir old; for f in edited gone both written orphan deleted old/a; do echo 1 >$f; done");
    project.send("first", "true");
    project.start(WEB, "first");
    project.task("for f in both written orphan own added; do echo task >$f; done; rm deleted; chmod -R 777 .");
    project.send("second", "rm -r gone orphan old; for f in edited both added new; do echo 2 >$f; done");
    assert!(project.start(WEB, "second").contains(r#"written "/code/added", "/code/both", so"#));
    assert_eq!(project.files(), "added:task both:task edited:2 new:2 orphan:task own:task written:task");
    assert_eq!(project.task("stat -c %a edited new; test ! -e old"), "777 644");

    project.task("rm both added");
    assert_eq!(project.start(WEB, "second"), "");
    assert_eq!(project.task("cat both added"), "2 2");
    project.start(WEB, "first");
    assert_eq!(project.files(), "both:1 edited:1 gone:1 old/a:1 orphan:task own:task written:task");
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
        let warning = project.start(service, upload);
        assert_eq!((project.task("cat a").as_str(), warning.is_empty()), (expected, upload == expected));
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
    assert!(project.start(WEB, "second").contains("/code/lib/a"));
    assert_eq!(project.sh("outside", "grep . *"), "a:1 b:1 c:1");

    project.task("rm lib c d; echo task >c");
    fs::write(project.0.path().join("volume/sent.json"), "{").unwrap();
    assert!(project.start(WEB, "second").contains("/code/c"));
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
    assert_eq!((report.kept.count, report.set_aside.first), (3, vec!["draft".to_owned()]));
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
fn neither_a_release_that_goes_back_nor_a_one_off_command_costs_a_file_that_the_good_release_lacks() {
    let (project, ignored) =
        (Project::new("echo production >.env; mkdir lib; echo 1 | tee lib/a old"), [(".env", FileStatus::Ignored)]);
    project.send("server", "true");
    project.send("clone", "rm -r .env lib/a");
    project.send("laptop", "echo laptop >.env; rm old");
    project.release("server", &ignored, false, 1);
    project.release("clone", &[("lib", FileStatus::Omitted)], false, 1);
    let sent = |upload: &str, statuses| Sent { upload: upload.to_owned(), statuses, overwrites: false };
    project.merge(sent("laptop", None), 1, |it| it.is_one_off = true);
    assert_eq!(project.files(), ".env:production lib/a:1");
    for _ in 0..2 {
        project.release("laptop", &[ignored[0], ("lib", FileStatus::Omitted)], false, 1);
        assert_eq!(project.files(), ".env:laptop lib/a:1");
        let statuses = Statuses::of_files([("lib".into(), FileStatus::Omitted)]);
        project.merge(sent("clone", Some(statuses)), 1, |it| it.is_rollback = true);
        assert_eq!(project.files(), ".env:production lib/a:1 old:1");
    }
}

#[test]
fn an_inner_directory_gets_its_upload_again_after_an_outer_one_has_covered_it() {
    let project = Project::new("echo 1 >page");
    project.send("inner", "true");
    project.send("outer", "rm page; mkdir static; echo 2 >static/page");
    let inner = Sent { upload: "inner".to_owned(), statuses: Some(Statuses::default()), overwrites: false };
    project.release("outer", &[], false, 1);
    for _ in 0..2 {
        project.merge(inner.clone(), 1, |it| it.subpath.push("static"));
        assert_eq!(project.files(), "static/page:1");
        project.merge(Sent { upload: "outer".to_owned(), ..inner.clone() }, 1, |it| {
            it.spared.push("content/static".into())
        });
        project.release("outer", &[], false, 1);
        assert_eq!(project.files(), "static/page:2");
    }
}

#[test]
fn the_first_merge_after_an_upgrade_removes_nothing_and_one_after_a_restore_only_tracked_files() {
    let project = Project::new("for f in a b c d; do echo 1 >$f; done");
    project.send("first", "true");
    project.start(WEB, "first");
    project.send("second", "rm a");
    assert_eq!(project.release("second", &[("c", FileStatus::Untracked)], true, 1).kept.first, ["a"]);
    project.send("third", "rm b c");
    project.release("third", &[], false, 2);
    assert_eq!(project.files(), "a:1 c:1 d:1");
}

#[test]
fn no_merge_touches_a_database_or_gives_it_a_foreign_journal() {
    let files = "a.db store pg/PG_VERSION pg/base pg/init.sql appendonlydir/1";
    let project = Project::new(&format!("mkdir pg appendonlydir; for f in {files}; do echo 1 >$f; done"));
    project.send("first", "printf 'SQLite format 3\\0' >store");
    let others = [("pg", FileStatus::Ignored), ("pg/init.sql", FileStatus::Committed)];
    project.release("first", &others, true, 1);
    project.task("echo task >b.db-wal");
    project.send("second", &format!("for f in {files} a.db-wal store-journal b.db pg/new; do echo 2 >$f; done"));
    assert_eq!(project.release("second", &others, true, 1).databases.count, 9);
    project.send("third", "rm -r *");
    project.release("third", &[], true, 1);
    assert_eq!(project.task("grep -rl . | sort"), "a.db appendonlydir/1 b.db-wal pg/PG_VERSION pg/base store");
    assert_eq!(databases::search(&project.0.path().join("volume"), true).unwrap(), Some(true));
    assert_eq!(databases::search(&project.0.path().join("outside"), false).unwrap(), Some(false));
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
