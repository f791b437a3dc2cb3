use super::{
    issuer,
    tests::{parts, read_for},
};

#[test]
fn pem() {
    let text = parts(&["a.test"]).concat();
    shoal_fuzz::run(&[text.replace('\n', "\r\n"), text], 300, |input| {
        let Ok(read) = read_for("a.test", input) else { return };
        issuer(&read);
        let again = read_for("a.test", [read.chain.as_bytes(), &read.key.0].concat());
        assert_eq!(again.map(|it| (it.key, it.not_after)), Ok((read.key, read.not_after)));
    });
}
