//! External account binding (RFC 8555 §7.3.4): some ACME CAs register only those who prove that they are a customer.

use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};

use crate::{Invalid, file::Content, text::cut};

/// The id and the key that the CA has given to its customer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccountBinding {
    pub id: String,
    pub key: Content,
}

impl AccountBinding {
    /// The limit of the id, and of the key's text.
    pub const MAX_BYTES: usize = 1024;

    /// CAs show the key in either alphabet of Base64, with or without padding. No error quotes it.
    pub fn new(id: &str, key: &str) -> Result<Self, Invalid> {
        if !(1..=Self::MAX_BYTES).contains(&id.len()) || !id.bytes().all(|b| b.is_ascii_graphic()) {
            let expected = "the key id that the CA has given you, without spaces";
            return Err(Invalid::new("acme-eab-kid", cut(id.to_owned(), 100), expected));
        }
        let text = key.trim_start_matches('\u{feff}').trim().trim_end_matches('=').replace('+', "-").replace('/', "_");
        let key = BASE64URL_NOPAD.decode(text.as_bytes()).ok();
        let key = key.filter(|key| !key.is_empty() && text.len() <= Self::MAX_BYTES).ok_or_else(|| {
            Invalid::new("acme-eab-key-file", "(its content)", "only the HMAC key that the CA has given you, in Base64")
        })?;
        Ok(Self { id: id.to_owned(), key: Content(key) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_read_in_each_spelling_and_never_shown() {
        for text in ["-_-_AQ", "+/+/AQ==", "\u{feff}-_-_AQ==\r\n"] {
            let binding = AccountBinding::new("kid", text).unwrap();
            assert_eq!(binding.key.0, [251, 255, 191, 1]);
            assert!(!format!("{binding:?}").contains("251"));
        }
        for text in ["", "hmac: hidden", &"hidden".repeat(200)] {
            assert!(!AccountBinding::new("kid", text).unwrap_err().to_string().contains("hidden"));
        }
        assert!(AccountBinding::new("", "AQ").is_err());
    }
}
