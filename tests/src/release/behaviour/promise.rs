//! The answers that a program has to give: those of the releases, except where `docs/upgrade.md` lists a difference.
//!
//! A row of that table names its cases in comments, such as `<!-- cache-up pwd: new = 8fdda33, 580a2f8 = 8fdda33 -->`. Before
//! each `=` is a cluster: a new one, or one that was upgraded from that release. After it is the release whose answers count
//! there. If no release gives them, `RELEASE/CASE` names another case whose steps have those answers.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};

use super::Record;

const HEADING: &str = "\n## Where releases differ\n";
const NEW: &str = "new";

#[derive(Debug)]
pub struct Promise {
    /// By release.
    records: BTreeMap<String, Record>,
    /// The answers of the listed differences, by case and cluster.
    listed: BTreeMap<(String, String), Vec<String>>,
}

impl Promise {
    /// Fails if the page lists a difference that is none, or if releases differ in a case that it does not list.
    pub(super) fn new(records: BTreeMap<String, Record>, page: &str) -> anyhow::Result<Self> {
        let (_, section) = page.split_once(HEADING).with_context(|| format!("there is no section {HEADING:?}"))?;
        let rows = section.lines().take_while(|line| !line.starts_with("## ")).filter(|line| line.starts_with('|'));
        let mut promise = Self { records, listed: BTreeMap::new() };
        for comment in rows.flat_map(|row| row.split("<!--").skip(1)).filter_map(|rest| rest.split("-->").next()) {
            promise.list(comment).with_context(|| format!("<!--{comment}-->"))?;
        }
        for case in promise.records.values().flat_map(Record::keys) {
            promise.answers(case, None)?;
        }
        Ok(promise)
    }

    fn list(&mut self, comment: &str) -> anyhow::Result<()> {
        let (cases, choices) = comment.split_once(':').context("a colon must follow the cases")?;
        for (case, choice) in cases.split_whitespace().flat_map(|case| choices.split(',').map(move |it| (case, it))) {
            let (cluster, source) = choice.split_once('=').context("expected CLUSTER = RELEASE")?;
            let (cluster, source) = (cluster.trim(), source.trim());
            let (release, like) = source.split_once('/').unwrap_or((source, case));
            let chosen = self.records.get(release).and_then(|record| record.get(like));
            let chosen = chosen.with_context(|| format!("{release} has no answers for {like}"))?.clone();
            let differs = self.recorded(case, (cluster != NEW).then_some(cluster)).any(|it| !agree(it, &chosen));
            ensure!(differs, "{case} is listed for the cluster {cluster}, but no recorded answer differs");
            let earlier = self.listed.insert((case.to_owned(), cluster.to_owned()), chosen);
            ensure!(earlier.is_none(), "{case} is listed twice for the cluster {cluster}");
        }
        Ok(())
    }

    /// For a new cluster, or for one that was upgraded `from` a release. `None` if there is no record of the case.
    pub(super) fn answers(&self, case: &str, from: Option<&str>) -> anyhow::Result<Option<&[String]>> {
        if let Some(listed) = self.listed.get(&(case.to_owned(), from.unwrap_or(NEW).to_owned())) {
            return Ok(Some(listed));
        }
        let mut recorded = self.recorded(case, from);
        let Some(first) = recorded.next() else { return Ok(None) };
        if let Some(other) = recorded.find(|it| !agree(it, first)) {
            bail!("the releases differ in {case}, which is not listed: {first:#?} and {other:#?}");
        }
        Ok(Some(first))
    }

    /// What this release has answered, or else each.
    fn recorded(&self, case: &str, release: Option<&str>) -> impl Iterator<Item = &[String]> {
        let records = self.records.iter().filter(move |(name, _)| release.is_none_or(|it| it == *name));
        records.filter_map(move |(_, record)| Some(record.get(case)?.as_slice()))
    }
}

/// The steps do not count, because another case may name other services.
pub(super) fn agree(one: &[String], other: &[String]) -> bool {
    fn answers(lines: &[String]) -> impl Iterator<Item = Option<&str>> {
        lines.iter().map(|line| line.rsplit(" => ").next())
    }
    answers(one).eq(answers(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The releases `a` and `b` agree on the case `same`, and not on `other`.
    fn promise(comment: &str) -> anyhow::Result<Promise> {
        let record = |other: &str| {
            Record::from([("same", "0"), ("other", other)].map(|(case, it)| (case.into(), vec![format!("up => {it}")])))
        };
        let records = [("a".to_owned(), record("1")), ("b".to_owned(), record("2"))];
        Promise::new(records.into(), &format!("{HEADING}| a row <!-- {comment} --> |"))
    }

    #[test]
    fn a_row_chooses_the_answers_only_for_its_cases_and_clusters() {
        let promise = promise("other: new = b, b = a/same").unwrap();
        for (case, from, expected) in
            [("other", None, "2"), ("other", Some("a"), "1"), ("other", Some("b"), "0"), ("same", None, "0")]
        {
            assert_eq!(promise.answers(case, from).unwrap().unwrap(), [format!("up => {expected}")]);
        }
    }

    #[test]
    fn the_list_has_each_difference_and_nothing_else() {
        for (comment, expected) in [
            ("other: a = b", "the releases differ in other"),
            ("other same: new = b", "same is listed for the cluster new, but"),
            ("other: new = b, b = b", "other is listed for the cluster b, but"),
            ("other: new = b, c = b", "other is listed for the cluster c, but"),
            ("other: new = b, new = a", "listed twice"),
            ("other gone: new = b", "b has no answers for gone"),
        ] {
            let error = format!("{:#}", promise(comment).unwrap_err());
            assert!(error.contains(expected), "{comment}: {error}");
        }
    }
}
