//! `docs/internals/network.md`: its `sh` blocks run once, and the commands of its `console` blocks must print what stands there.

use super::*;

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
                            ensure!(
                                shown::is_whole(&output, expected),
                                "it prints:\n{output}\nThe page has:\n{expected}"
                            );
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
