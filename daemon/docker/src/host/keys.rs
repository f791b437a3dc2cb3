//! The keys with which a user detaches from a terminal while its process keeps running.

use shoal_common::Invalid;

/// The detach keys, which must be pressed one after the other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Keys {
    keys: Vec<u8>,
    pressed: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Pressed {
    /// Send these bytes to the process.
    Through(Vec<u8>),
    /// Send these bytes to the process, then detach.
    Leave(Vec<u8>),
}

impl Default for Keys {
    fn default() -> Self {
        // ctrl-p ctrl-q
        Self { keys: vec![0x10, 0x11], pressed: 0 }
    }
}

impl Keys {
    /// Parses `ctrl-p,ctrl-q` or single characters such as `a,b`.
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        let key = |word: &str| match (word.strip_prefix("ctrl-").map(str::as_bytes), word.as_bytes()) {
            (Some([key @ (b'a'..=b'z' | b'@' | b'['..=b'_')]), _) => Some(key & 0x1f),
            (None, [key]) => Some(*key),
            (_, _) => None,
        };
        let keys = text.split(',').map(key).collect::<Option<_>>();
        let keys = keys.ok_or_else(|| Invalid::new("detach-keys", text, "keys such as ctrl-p,ctrl-q or a,b"))?;
        Ok(Self { keys, pressed: 0 })
    }

    /// In Docker's API, an empty text selects the default keys.
    pub fn parse_or_default(text: &str) -> Result<Self, Invalid> {
        if text.is_empty() { Ok(Self::default()) } else { Self::parse(text) }
    }

    /// Splits typed bytes into input for the process and the detach keys. Holds back the beginning of the detach keys
    /// until the next byte shows whether the rest follows.
    pub fn press(&mut self, typed: &[u8]) -> Pressed {
        let mut through = Vec::with_capacity(typed.len());
        for byte in typed {
            if *byte == self.keys[self.pressed] {
                self.pressed += 1;
                if self.pressed == self.keys.len() {
                    self.pressed = 0;
                    return Pressed::Leave(through);
                }
                continue;
            }
            through.extend_from_slice(&self.keys[..self.pressed]);
            self.pressed = usize::from(*byte == self.keys[0]);
            if self.pressed == 0 {
                through.push(*byte);
            }
        }
        Pressed::Through(through)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_detach_keys_detach() {
        let mut keys = Keys::default();
        assert_eq!(keys.press(b"ls\n\x10"), Pressed::Through(b"ls\n".to_vec()));
        assert_eq!(keys.press(b"x"), Pressed::Through(b"\x10x".to_vec()));
        assert_eq!(keys.press(b"a\x10"), Pressed::Through(b"a".to_vec()));
        assert_eq!(keys.press(b"\x10\x11rest"), Pressed::Leave(b"\x10".to_vec()));
    }

    #[test]
    fn keys_are_letters_with_or_without_ctrl() {
        assert_eq!(Keys::parse("ctrl-p,ctrl-q"), Keys::parse_or_default(""));
        assert_eq!(Keys::parse("a,ctrl-],ctrl-@").unwrap().keys, [b'a', 29, 0]);
        for bad in ["", "ctrl-", "ctrl-pp", "ab", "a,,b", "ä"] {
            assert!(Keys::parse(bad).is_err(), "{bad}");
        }
    }
}
