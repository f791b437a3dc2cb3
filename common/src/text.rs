//! Text for people: durations, and a limit for the length of text from outside.

use std::time::Duration;

/// Writes a duration as [`crate::parse::duration`] reads it, such as `14d` or `1m 30s`.
pub fn duration(time: Duration) -> String {
    let (mut rest, mut parts) = (time.as_nanos(), Vec::new());
    for name in ["d", "h", "m", "s", "ms", "us", "ns"] {
        let unit = crate::parse::unit(name).expect("the parser knows each unit that is written").as_nanos();
        if rest >= unit {
            parts.push(format!("{}{name}", rest / unit));
            rest %= unit;
        }
    }
    if parts.is_empty() { "0s".to_owned() } else { parts.join(" ") }
}

/// Truncates the text to at most `bytes`. A truncated text ends with a note of its original length.
pub fn cut(text: String, bytes: usize) -> String {
    if text.len() <= bytes {
        return text;
    }
    let mark = format!(" … (cut: {} bytes in all)", text.len());
    let free_bytes = bytes.saturating_sub(mark.len());
    let end = (0..=free_bytes).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
    format!("{}{mark}", &text[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_written_as_it_is_read() {
        for text in ["0s", "14d", "400d 1h", "1m 30s", "1s 500ms", "2us 5ns"] {
            assert_eq!(duration(crate::parse::duration(text).unwrap()), text);
        }
    }

    #[test]
    fn text_that_was_cut_says_so_and_stays_within_the_limit() {
        assert_eq!(cut("short".to_owned(), 5), "short");
        let long = "ä".repeat(1000);
        let cut = cut(long, 101);
        assert!(cut.len() <= 101 && cut.starts_with("ää") && cut.ends_with("ä … (cut: 2000 bytes in all)"), "{cut}");
    }
}
