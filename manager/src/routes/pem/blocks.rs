//! Finds the blocks in PEM text as people save it (RFC 7468 §2): joined without a newline, indented, with any line ends, in
//! UTF-16, or with text between them. A block that is cut off is an error, because clients may need it.

use data_encoding::BASE64;
use pem::{EncodeConfig, LineEnding, Pem};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

#[derive(Default)]
pub(super) struct Blocks {
    certificates: Vec<CertificateDer<'static>>,
    keys: Vec<PrivateKeyDer<'static>>,
    has_any: bool,
    has_request: bool,
    has_encrypted_key: bool,
}

impl Blocks {
    pub(super) fn read(pem: &[u8]) -> Result<Self, String> {
        // This drops byte order marks, and turns UTF-16 into ASCII.
        let ascii = String::from_iter(pem.iter().filter(|b| (1..128).contains(*b)).map(|b| char::from(*b)));
        let text = Vec::from_iter(ascii.split(['\r', '\n']).filter(|line| !line.starts_with('#'))).join("\n");
        let mut found = Self::default();
        for (number, block) in (1..).zip(text.split("-----BEGIN ").skip(1)) {
            let (label, rest) = block.split_once("-----").unwrap_or((block, ""));
            let der = || {
                let damaged = |how| format!("its PEM block {number} ({label}) {how}");
                let (body, _) = rest.split_once("-----END ").ok_or_else(|| damaged("has no END line"))?;
                let body = String::from_iter(body.split_ascii_whitespace());
                BASE64.decode(body.as_bytes()).map_err(|_| damaged("is not valid Base64"))
            };
            found.has_any = true;
            match label {
                "CERTIFICATE" => found.certificates.push(der()?.into()),
                "CERTIFICATE REQUEST" | "NEW CERTIFICATE REQUEST" => found.has_request = true,
                "ENCRYPTED PRIVATE KEY" => found.has_encrypted_key = true,
                "RSA PRIVATE KEY" | "EC PRIVATE KEY" if rest.contains("Proc-Type: 4,ENCRYPTED") => {
                    found.has_encrypted_key = true;
                }
                "PRIVATE KEY" => found.keys.push(PrivateKeyDer::Pkcs8(der()?.into())),
                "RSA PRIVATE KEY" => found.keys.push(PrivateKeyDer::Pkcs1(der()?.into())),
                "EC PRIVATE KEY" => found.keys.push(PrivateKeyDer::Sec1(der()?.into())),
                _ => {}
            }
        }
        Ok(found)
    }

    /// Fails if there is none.
    pub(super) fn certificates(&self) -> Result<&[CertificateDer<'static>], &'static str> {
        match self.certificates.is_empty() {
            false => Ok(&self.certificates),
            true if self.has_request => Err("it has a request for a certificate, and not the certificate"),
            true if self.has_any => Err("it has no certificate: expected BEGIN CERTIFICATE"),
            true => Err("it is not PEM: expected BEGIN CERTIFICATE; openssl converts DER and PKCS #12"),
        }
    }

    /// Fails if there is none.
    pub(super) fn keys(&self) -> Result<&[PrivateKeyDer<'static>], &'static str> {
        match self.keys.is_empty() {
            false => Ok(&self.keys),
            true if self.has_encrypted_key => Err("its key has a passphrase: remove that with 'openssl pkey -in FILE'"),
            true => Err("it has no private key: put the key and the certificates into one file"),
        }
    }
}

pub(crate) fn encode_certificate(der: &[u8]) -> String {
    encode("CERTIFICATE", der)
}

pub(super) fn encode_key(key: &PrivateKeyDer<'_>) -> String {
    let label = match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    encode(label, key.secret_der())
}

fn encode(label: &str, der: &[u8]) -> String {
    pem::encode_config(&Pem::new(label, der), EncodeConfig::new().set_line_ending(LineEnding::LF))
}
