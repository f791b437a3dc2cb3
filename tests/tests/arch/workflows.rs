//! The commands and Docker's API share the workflows and the typed states of `daemon/client`. A second copy of a
//! workflow sooner or later disagrees with the first, and a misspelt state in a string still compiles.

use regex::Regex;

use super::{assert_none, files_with, sources};

/// The commands, and the routes of Docker's API.
const DOORS: [&str; 2] = ["cli/src", "daemon/src/http/docker"];
/// The lab reads the JSON that commands print, as a script does.
const LAB: &str = "cli/src/lab/";

/// The requests of the RPCs that only the client's workflows call.
const REQUESTS: &str = "CreateContainerRequest CreateContainerFilesRequest StartContainerRequest StopContainerRequest \
    RemoveContainerRequest RenameContainerRequest AwaitContainerRequest SignalRequest PauseRequest ExecInput \
    PullImageRequest PruneImagesRequest RemoveNetworkRequest RemoveVolumeRequest ListClaimsRequest MoveDataRequest \
    WatchServiceRequest";

/// The fields of messages that hold a state as a word.
const FIELDS: &str = "phase|wanted|state|desired_state|raft|role|scope|did|rotation";
const STATES: &str = "created|running|restarting|paused|exited|stopped|pending|assigned|preparing|starting|complete|\
    failed|rejected|missing|leader|voter|pod";

/// The lines of code in the doors that match a pattern, each with its file.
fn lines_with(pattern: &str) -> Vec<String> {
    let pattern = Regex::new(pattern).unwrap();
    let files = DOORS.into_iter().flat_map(sources).filter(|(file, _)| !file.starts_with(LAB));
    let lines = files.flat_map(|(file, lines)| lines.into_iter().map(move |line| (file.clone(), line)));
    lines.filter(|(_, line)| pattern.is_match(line)).map(|(file, line)| format!("{file}: {}", line.trim())).collect()
}

fn comparison() -> String {
    let (field, state) = (format!(r"\.({FIELDS})"), format!(r#""(?i:{STATES})""#));
    [
        format!(r#"{field}(\.as_str\(\))? [=!]= ""#),
        format!(r"(match |matches!\(|contains\().*({field}\.as_str\(\)|&\*\w+{field}\b)"),
        format!(r"([=!]=|\|) (Some\()?{state}"),
        format!(r"{state}\)? (=>|\||[=!]=|if )"),
        format!(r"matches!\(.*{state}"),
    ]
    .join("|")
}

#[test]
fn no_door_calls_an_rpc_for_which_the_client_has_a_workflow() {
    for request in REQUESTS.split(' ') {
        assert!(!files_with(&["daemon/client"], &[request]).is_empty(), "the client does not use {request}");
    }
    assert_none(lines_with(&format!(r"\b({})\b", REQUESTS.replace(' ', "|"))));
}

#[test]
fn no_door_compares_a_state_with_a_string() {
    assert_none(lines_with(&comparison()));
}

/// A signal that tokio has once handled would be ignored in all later steps of the command.
#[test]
fn commands_listen_for_signals_only_through_one_module() {
    let mut lines = lines_with(r"signal::ctrl_c|\bsignal\(SignalKind::(interrupt|terminate|hangup|quit)|map\(signal\)");
    lines.retain(|line| !line.starts_with("cli/src/interrupt.rs"));
    assert_none(lines);
}

#[test]
fn no_door_spells_out_an_id() {
    assert_none(lines_with(r"\b(task|svc|net|node|user)-\{"));
}

#[test]
fn the_usual_forms_of_a_comparison_are_recognized() {
    let pattern = Regex::new(&comparison()).unwrap();
    for (line, compares) in [
        (r#"if status.phase == "anything" {"#, true),
        (r#"phase(&found) != "created""#, true),
        (r#"matches!(phase(&found), "running")"#, true),
        (r#"    "exited" => 1,"#, true),
        (r#"match hop.state.as_str() {"#, true),
        (r#"match &*change.did {"#, true),
        (r#"UP.contains(&row.state.as_str())"#, true),
        (r#"Some(Membership::Joining) => "pending","#, false),
        (r#"found.phase() == Some(Phase::Created)"#, false),
    ] {
        assert_eq!(pattern.is_match(line), compares, "{line}");
    }
}
