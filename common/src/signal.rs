//! The names and numbers of signals in a container.

use std::ops::RangeInclusive;

/// The standard signals of signal(7), starting at number 1.
const STANDARD: [&str; 31] = [
    "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL", "USR1", "SEGV", "USR2", "PIPE", "ALRM", "TERM",
    "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU", "URG", "XCPU", "XFSZ", "VTALRM", "PROF", "WINCH", "IO",
    "PWR", "SYS",
];

const SYNONYMS: [(&str, &str); 3] = [("IOT", "ABRT"), ("CLD", "CHLD"), ("POLL", "IO")];

/// The real-time signals, as glibc and Docker count them. The C library keeps 32 and 33 for its threads.
const REAL_TIME: RangeInclusive<i32> = 34..=64;

/// The number of a signal such as `SIGQUIT`, `quit`, `3` or `SIGRTMIN+3`.
pub fn number(text: &str) -> Option<i32> {
    if let Ok(number) = text.parse() {
        return Some(number).filter(|number| (1..=*REAL_TIME.end()).contains(number));
    }
    let name = name(text);
    let name = SYNONYMS.iter().find(|(synonym, _)| *synonym == name).map_or(name.as_str(), |(_, usual)| usual);
    let offset = |rest: &str, sign| match rest {
        "" => Some(0),
        _ => rest.strip_prefix(sign).filter(|digits| !digits.starts_with('+'))?.parse::<u8>().ok().map(i32::from),
    };
    let real_time = match (name.strip_prefix("RTMIN"), name.strip_prefix("RTMAX")) {
        (Some(rest), _) => REAL_TIME.start() + offset(rest, '+')?,
        (_, Some(rest)) => REAL_TIME.end() - offset(rest, '-')?,
        (None, None) => return (1..).zip(STANDARD).find(|(_, standard)| *standard == name).map(|(number, _)| number),
    };
    Some(real_time).filter(|number| REAL_TIME.contains(number))
}

fn name(text: &str) -> String {
    let upper = text.to_ascii_uppercase();
    upper.strip_prefix("SIG").unwrap_or(&upper).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_are_read_in_all_their_spellings() {
        for (text, signal) in [("SIGTERM", 15), ("quit", 3), ("9", 9), ("SYS", 31)] {
            assert_eq!(number(text), Some(signal), "{text}");
        }
        for (text, signal) in
            [("SIGRTMIN+3", 37), ("rtmin", 34), ("RTMAX", 64), ("SIGRTMAX-14", 50), ("37", 37), ("SIGIOT", 6)]
        {
            assert_eq!(number(text), Some(signal), "{text}");
        }
        for text in ["", "0", "65", "-9", "SIGNO", "RTMIN+31", "RTMIN-1", "RTMAX+1", "RTMIN+", "RTMIN++3", "RTMIN3"] {
            assert_eq!(number(text), None, "{text}");
        }
    }
}
