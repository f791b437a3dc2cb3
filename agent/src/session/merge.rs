//! Applies a manager's message to the assignment.

use shoal_common::assignment::{Assignment, AssignmentDelta};
use shoal_proto::{convert::delta_after, pb::assignments_reply::Kind};

/// Returns the assignment after a message, and how it differs from the one `before`.
pub(super) fn merged(
    before: &Assignment,
    message: Kind,
    is_removed: bool,
) -> Result<(Assignment, AssignmentDelta), String> {
    let mut next = before.clone();
    let delta = match message {
        Kind::Complete(whole) => {
            let whole = Assignment::try_from(whole).map_err(|e| format!("its assignment is invalid: {e}"))?;
            let delta = AssignmentDelta::between(before, &whole);
            // A removed host or a copy has changed its own assignment, so the managers' version may differ at the same generation.
            if is_removed && whole.generation >= next.generation {
                next = whole;
            } else {
                next.replace(whole).map_err(|e| e.to_string())?;
            }
            delta
        }
        Kind::Incremental(delta) => {
            let invalid = |e| format!("it sent an invalid change of the assignment: {e}");
            let mut delta = delta_after(before, delta).map_err(invalid)?;
            before.share_specs_with(&mut delta);
            next.fold(delta.clone()).map_err(|e| e.to_string())?;
            delta
        }
    };
    Ok((next, delta))
}
