//! `docs/internals/network.md`: its `sh` blocks run once, and the commands of its `console` blocks must print what stands there.

use super::*;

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

fn shows(output: &str, expected: &str) -> bool {
    let (output, expected) = (lines(output), lines(expected));
    output.len() == expected.len() && output.iter().zip(&expected).all(|(line, pattern)| is_like(line, pattern))
}

#[test]
fn only_the_text_of_an_ellipsis_may_differ() {
    assert!(shows("a  dst 1 self\n\nb\n", "a dst … self\nb"));
    for other in ["a dst 1 self", "a dst 1 self x\nb", "x a dst 1 self\nb", "a dst 1 self\nb\nb", "b\na dst 1 self"] {
        assert!(!shows(other, "a dst … self\nb"), "{other}");
    }
}

#[test]
fn a_network_goes_from_the_log_to_a_packet_as_the_page_shows() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/internals/network.md"))?;
        let (mut functions, mut checked) = (String::new(), 0);
        for block in page.split("```").skip(1).step_by(2) {
            let run = |commands: &str| lab.exec("m1", ["sh", "-ec", &format!("{functions}{commands}")])?.success();
            match block.split_once('\n').context("a block has lines")? {
                ("sh", function) if function.contains("() {") => functions += function,
                ("sh", commands) => drop(run(commands).with_context(|| commands.to_owned())?),
                ("console", session) => {
                    for step in format!("\n{session}").split("\n$ ").skip(1) {
                        let (command, expected) = step.split_once('\n').context("a command has output")?;
                        eventually(command, SETTLE_TIMEOUT, || {
                            let output = run(command)?;
                            ensure!(shows(&output, expected), "it prints:\n{output}\nThe page has:\n{expected}");
                            Ok(())
                        })?;
                        checked += 1;
                    }
                }
                (kind, _) => ensure!(kind == "text", "no test runs a block of the kind {kind:?}"),
            }
        }
        ensure!(checked > 0, "the page shows no output");
        Ok(())
    })
}
