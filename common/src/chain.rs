//! Formats an error and its causes as one line.

/// An error with its causes, in one line. Skips a cause that the line already contains: libcontainer and other crates
/// repeat causes in their own messages.
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        next = cause.source();
    }
    text
}
