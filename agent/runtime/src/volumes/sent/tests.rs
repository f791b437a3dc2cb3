use super::*;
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
        let sent = SentFiles { path, upload: upload.to_owned(), service: service.map(str::to_owned) };
        merge(&volume, Path::new("content"), &sent).unwrap();
        warning(&volume, Path::new("content"), &sent, Path::new("/code")).unwrap_or_default()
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
    project.send("second", "rm -r a b c; echo 2 >a; mkdir b; echo 2 >b/x; ln -s a c; chmod +x run");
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
