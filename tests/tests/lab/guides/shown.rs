//! Compares the output that a page shows with the real one.

use anyhow::ensure;
use shoal_tests::Output;

/// Begins the comments in which a block of commands carries the lines that its page shows below it.
const MARK: &str = "#> ";

pub(super) fn attach(commands: &mut String, shown: &str) {
    commands.extend(shown.lines().map(|line| format!("{MARK}{line}\n")));
}

/// For commands that run in other circumstances than those of their page.
pub(super) fn detach(commands: &str) -> String {
    commands.split_inclusive('\n').filter(|line| !line.starts_with(MARK)).collect()
}

/// Fails if the commands have succeeded without printing each line that they carry. The order is free, because hosts race.
pub(super) fn check(commands: &str, output: Output) -> anyhow::Result<Output> {
    let printed = lines(&format!("{}\n{}", output.stdout, output.stderr));
    let shown = commands.lines().filter_map(|line| line.strip_prefix(MARK)).flat_map(lines);
    let missing = Vec::from_iter(shown.filter(|it| !printed.iter().any(|line| is_like(line, &any_numbers(it)))));
    ensure!(!output.status.success() || missing.is_empty(), "the page shows {missing:#?}, but {output}");
    Ok(output)
}

/// Ids, times and addresses differ from run to run.
fn any_numbers(line: &str) -> String {
    let words = line.split(' ').map(|word| if word.contains(|c: char| c.is_ascii_digit()) { "…" } else { word });
    Vec::from_iter(words).join(" ")
}

/// Whether the output has exactly these lines, in this order.
pub(super) fn is_whole(output: &str, expected: &str) -> bool {
    let (output, expected) = (lines(output), lines(expected));
    output.len() == expected.len() && output.iter().zip(&expected).all(|(line, pattern)| is_like(line, pattern))
}

/// Whether the line is the pattern, in which `…` stands for any text.
fn is_like(line: &str, pattern: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('…') else { return line == pattern };
    line.strip_prefix(start)
        .is_some_and(|line| (0..=line.len()).filter_map(|at| line.get(at..)).any(|it| is_like(it, rest)))
}

/// The lines that are not empty, with single spaces, because the width of a table's columns varies.
fn lines(text: &str) -> Vec<String> {
    let lines = text.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" "));
    lines.filter(|line| !line.is_empty()).collect()
}

#[test]
fn only_the_text_of_an_ellipsis_may_differ() {
    assert!(is_whole("a  dst 1 self\n\nb\n", "a dst … self\nb"));
    for other in ["a dst 1 self", "a dst 1 self x\nb", "x a dst 1 self\nb", "a dst 1 self\nb\nb", "b\na dst 1 self"] {
        assert!(!is_whole(other, "a dst … self\nb"), "{other}");
    }
}

#[test]
fn a_page_may_show_other_numbers_but_no_other_words() {
    let mut commands = "shoal up\n".to_owned();
    attach(&mut commands, "web  runs after 3s\n\ndb created\n");
    let is_shown = |stdout: &str| {
        let (command, stderr) = (String::new(), "db created\n".to_owned());
        check(&commands, Output { command, status: Default::default(), stdout: stdout.to_owned(), stderr }).is_ok()
    };
    assert!(is_shown("sent\nweb runs after 12s\n"));
    assert!(!is_shown("web failed after 3s\n"));
    assert_eq!(detach(&commands), "shoal up\n");
}
