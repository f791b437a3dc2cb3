//! No campaign is forgotten before a release.

use std::{collections::BTreeSet, fs};

use super::{assert_none, docs::root};

#[test]
fn the_table_of_campaigns_names_each_script_and_no_other() {
    let scripts = root().join("tests/scripts");
    let table = fs::read_to_string(scripts.join("campaigns.txt")).unwrap();
    let words = table.split([' ', '\n', '(']).filter(|word| word.starts_with("./") || word.starts_with("vm/"));
    let named = BTreeSet::from_iter(words.map(|word| scripts.join(word)));
    let files = ["", "vm"].iter().flat_map(|dir| fs::read_dir(scripts.join(dir)).unwrap()).map(|it| it.unwrap().path());
    let present = BTreeSet::from_iter(files.filter(|path| path.extension().is_some_and(|it| it == "sh")));
    assert_none(named.symmetric_difference(&present).map(|path| path.display().to_string()).collect());
}
