//! `deploy/test.sh --changed` selects the right tests.

#![allow(clippy::disallowed_methods, reason = "a test runs programs")]

use std::{fs, process::Command};

use super::{assert_none, docs::root};

fn filter(changed: &str) -> String {
    let script = ["-c", "echo \"$0\" | deploy/affected.sh", changed];
    let ended = Command::new("sh").args(script).current_dir(root()).output().unwrap();
    assert!(ended.status.success(), "{ended:?}");
    String::from_utf8(ended.stdout).unwrap()
}

#[test]
fn each_path_and_each_module_of_the_table_exists() {
    let table = fs::read_to_string(root().join("tests/affected.txt")).unwrap();
    let mut missing = Vec::new();
    for row in table.lines().filter(|row| !row.starts_with('#')) {
        let mut words = row.split_whitespace();
        missing.extend(words.next().filter(|path| !root().join(path).exists()));
        missing.extend(words.filter(|module| {
            let path = root().join("tests/tests").join(module.replace("::", "/"));
            !path.exists() && !path.with_extension("rs").exists()
        }));
    }
    assert_none(missing.into_iter().map(str::to_owned).collect());
}

#[test]
fn a_change_selects_the_tests_that_use_it_and_an_unknown_one_selects_all() {
    for (changed, selected, left_out) in [
        ("manager/control/src/lib.rs", "rdeps(=shoal-control)", "all()"),
        ("manager/control/src/lib.rs", "^lab::update::", "^lab::guests::"),
        ("manager/control/src/deleted/file.rs", "rdeps(=shoal-control)", "all()"),
        ("agent/plan/tests/it/order.rs", "package(=shoal-plan)", "lab::"),
        ("tests/tests/lab/guests/faults.rs", "^lab::guests::", "rdeps"),
        ("tests/tests/lab/mod.rs", "all()", "lab::"),
        ("common/src/lib.rs", "all()", "lab::"),
        ("Cargo.lock", "all()", "lab::"),
    ] {
        let filter = filter(changed);
        assert!(filter.contains(selected) && !filter.contains(left_out), "{changed}: {filter}");
    }
}
