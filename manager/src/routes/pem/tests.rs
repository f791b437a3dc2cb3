use rcgen::{BasicConstraints, CertifiedIssuer, IsCa, KeyPair, date_time_ymd};

use super::*;

/// The key of a certificate for these names, that certificate, its issuer, and the issuer of that.
pub(super) fn parts(names: &[&str]) -> [String; 4] {
    let ca = |name: &str| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::OrganizationName, "Example Trust");
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    };
    let key = || KeyPair::generate().unwrap();
    let root = CertifiedIssuer::self_signed(ca("Root"), key()).unwrap();
    let (middle, key) = (CertifiedIssuer::signed_by(ca("R1"), key(), &root).unwrap(), key());
    let own = CertificateParams::new(Vec::from_iter(names.iter().map(|it| it.to_string()))).unwrap();
    [key.serialize_pem(), own.signed_by(&key, &middle).unwrap().pem(), middle.pem(), root.pem()]
}

pub(super) fn read_for(host: &str, pem: impl AsRef<[u8]>) -> Result<Certificate, String> {
    read(&host.parse().unwrap(), CertificateSource::SelfSigned, pem.as_ref())
}

#[test]
fn every_way_to_save_a_chain_gives_the_same_certificate() {
    let [key, own, middle, root] = &parts(&["a.test"]);
    let [other_key, other, ..] = &parts(&["b.test"]);
    let plain = format!("{own}{middle}{root}{key}");
    let texts = [
        plain.clone(),
        [own, middle, root, key].map(|it| it.trim_end()).concat(),
        plain.replace('\n', "\r\n"),
        plain.replace('\n', "\r"),
        plain.replace('\n', " "),
        plain.replace('\n', " \n\n\t"),
        plain.replace("-----BEGIN", "\u{feff}-----BEGIN"),
        plain.replace("-----BEGIN", "Bag Attributes\n    friendlyName: café\n-----BEGIN"),
        format!("{key}{root}{middle}{own}"),
        format!("{middle}{key}{own}{own}{root}{middle}"),
        format!("{other_key}{other}{plain}"),
        format!("# {}\n{plain}", other.replace('\n', "\n# ")),
        format!("-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n{plain}"),
    ];
    let utf16 = Vec::from_iter(format!("\u{feff}{plain}").encode_utf16().flat_map(u16::to_le_bytes));
    for (index, text) in texts.map(String::into_bytes).into_iter().chain([utf16]).enumerate() {
        let read = read_for("a.test", text).unwrap_or_else(|why| panic!("{index}: {why}"));
        assert_eq!((&read.chain, &*read.key.0), (&format!("{own}{middle}{root}"), key.as_bytes()), "{index}");
        assert_eq!(issuer(&read).unwrap(), "Example Trust R1");
    }
}

#[test]
fn a_certificate_that_no_client_accepts_is_refused() {
    let pem = |issuer_ends: i32, usage| {
        let ca = |name: &str| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            (params.is_ca, params.not_after) =
                (IsCa::Ca(BasicConstraints::Unconstrained), date_time_ymd(issuer_ends, 1, 1));
            params
        };
        let key = || KeyPair::generate().unwrap();
        let root = CertifiedIssuer::self_signed(ca("Root"), key()).unwrap();
        let (middle, key) = (CertifiedIssuer::signed_by(ca("R1"), key(), &root).unwrap(), key());
        let mut own = CertificateParams::new(["a.test".to_owned()]).unwrap();
        (own.not_before, own.extended_key_usages) = (date_time_ymd(2020, 1, 1), vec![usage]);
        [key.serialize_pem(), own.signed_by(&key, &middle).unwrap().pem(), middle.pem()].concat()
    };
    let read = |ends, usage| read_for("a.test", pem(ends, usage));
    assert!(read(2030, ExtendedKeyUsagePurpose::ClientAuth).unwrap_err().contains("not for servers"));
    assert!(read(2019, ExtendedKeyUsagePurpose::ServerAuth).unwrap_err().contains("its issuer has expired"));
    assert_eq!(read(2030, ExtendedKeyUsagePurpose::ServerAuth).unwrap().not_after, Timestamp(1_893_456_000_000));
}

#[test]
fn a_text_that_cannot_be_used_is_refused_with_its_cause() {
    let [key, own, middle, _] = &parts(&["a.test"]);
    let ([other_key, other, ..], [bare_key, bare, ..]) = (parts(&["b.test", "c.test"]), parts(&[]));
    let old_style = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nAAAA\n-----END RSA PRIVATE KEY-----";
    let p521 = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P521_SHA512).unwrap().serialize_pem();
    let cases = [
        (format!("{own}{p521}"), "its key cannot be used"),
        (format!("{other}{other_key}"), "its certificate is for b.test, c.test, and not for a.test"),
        (format!("{bare}{bare_key}"), "its certificate has no DNS name"),
        (format!("{own}{other_key}"), "its key does not belong"),
        (format!("{own}{other}{other_key}"), "its key does not belong"),
        (format!("{own}{middle}"), "it has no private key"),
        (key.clone(), "it has no certificate"),
        (own.replace("CERTIFICATE", "CERTIFICATE REQUEST") + key, "it has a request"),
        (key.replace("PRIVATE", "ENCRYPTED PRIVATE") + own, "its key has a passphrase"),
        (format!("{own}{old_style}"), "its key has a passphrase"),
        (format!("{own}{}{key}", &middle[..200]), "its PEM block 2 (CERTIFICATE) has no END line"),
        (format!("{own}{}", key.replacen('\n', "\n!", 1)), "its PEM block 2 (PRIVATE KEY) is not valid Base64"),
        (format!("{own}{key}{}", blocks::encode_certificate(b"none")), "its certificate 2 is damaged"),
        (middle.replace("CERTIFICATE", "PRIVATE KEY") + own, "its key cannot be used"),
        ("0\u{82}\u{3}".to_owned(), "it is not PEM"),
        (own.repeat(200), "it is larger than 64 KiB"),
    ];
    for (text, cause) in cases {
        let why = read_for("a.test", text).unwrap_err();
        assert!(why.starts_with(cause), "{why}; expected: {cause}");
    }
}

#[test]
fn a_wildcard_name_needs_the_same_wildcard() {
    let [wildcard, plain] = [["*.A.test"], ["x.a.test"]].map(|names| parts(&names).concat());
    let hosts = ["*.a.test", "x.a.test", "a.test", "*.x.a.test", "y.x.a.test"];
    assert_eq!(hosts.map(|host| read_for(host, &wildcard).is_ok()), [true, true, false, false, false]);
    assert_eq!(hosts.map(|host| read_for(host, &plain).is_ok()), [false, true, false, false, false]);
    assert!(self_signed(&"*.a.test".parse().unwrap()).is_ok());
}
