//! The manual leads nowhere that does not exist.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::assert_none;

const TOP: [&str; 8] = ["agent/", "cli/", "common/", "daemon/", "deploy/", "manager/", "proto/", "tests/"];

pub(super) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// Each page, with its text.
fn pages() -> Vec<(PathBuf, String)> {
    let dirs = ["", "docs", "docs/guides", "docs/internals", "docs/reference"];
    let files = dirs.iter().flat_map(|dir| fs::read_dir(root().join(dir)).unwrap()).map(|entry| entry.unwrap().path());
    let pages = files.filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    pages.map(|path| (path.clone(), fs::read_to_string(path).unwrap())).collect()
}

fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0)).filter(|link| !link.contains("://"))
}

/// As GitHub derives them from the headings.
fn anchors(text: &str) -> Vec<String> {
    let headings = text.lines().filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let is_kept = |c: &char| c.is_alphanumeric() || matches!(c, '-' | '_');
    headings.map(|heading| heading.to_lowercase().replace(' ', "-").chars().filter(is_kept).collect()).collect()
}

#[test]
fn every_link_has_its_page_and_its_heading() {
    let mut wrong = Vec::new();
    for (page, text) in pages() {
        for link in links(&text) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            let has_anchor = || anchors(&fs::read_to_string(&target).unwrap()).iter().any(|has| has == anchor);
            if !(target.exists() && (anchor.is_empty() || has_anchor())) {
                wrong.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert_none(wrong);
}

#[test]
fn every_source_that_a_page_names_exists() {
    let mut wrong = Vec::new();
    for (page, text) in pages() {
        let words = text.split(['`', ' ', '\n']).map(|word| word.trim_start_matches("./"));
        let is_source = |word: &&str| {
            TOP.iter().any(|top| word.starts_with(top))
                && [".rs", ".sh", ".proto"].iter().any(|end| word.ends_with(end))
        };
        let missing = words.filter(is_source).filter(|path| !root().join(path).exists());
        wrong.extend(missing.map(|path| format!("{}: {path}", page.display())));
    }
    assert_none(wrong);
}

#[test]
fn the_index_has_every_page() {
    let docs = root().join("docs");
    let index = fs::read_to_string(docs.join("README.md")).unwrap();
    let listed: Vec<PathBuf> = links(&index).chain(["README.md"]).map(|link| docs.join(link)).collect();
    let missing = pages().into_iter().filter(|(page, _)| page.starts_with(&docs) && !listed.contains(page));
    assert_none(missing.map(|(page, _)| page.display().to_string()).collect());
}
