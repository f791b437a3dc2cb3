//! Names in Shoal's zone, made from names that other runtimes allow.

use shoal_common::Name;

/// Turns names into DNS labels. Repeats are left out, and so are names without any letter or digit.
pub(crate) fn names<'a>(texts: impl IntoIterator<Item = &'a str>) -> Vec<Name> {
    let mut names = Vec::new();
    for name in texts.into_iter().filter_map(label) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

/// Turns text into one DNS label. Truncates a long name, as Kubernetes does for the host name of a pod.
fn label(text: &str) -> Option<Name> {
    let allowed = |c: char| if c.is_ascii_alphanumeric() || c == '_' { c.to_ascii_lowercase() } else { '-' };
    let text: String = text.chars().map(allowed).skip_while(|c| !c.is_ascii_alphanumeric()).collect();
    let text = &text[..text.len().min(Name::MAX_BYTES)];
    text.trim_end_matches(|c: char| !c.is_ascii_alphanumeric()).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_becomes_a_dns_label() {
        let long = "a".repeat(62) + ".b";
        for (text, name) in [
            ("web", "web"),
            ("Web_1", "web_1"),
            ("kube-proxy.node-1", "kube-proxy-node-1"),
            ("-_web._", "web"),
            ("café au lait", "caf--au-lait"),
            (&long, &long[..62]),
        ] {
            assert_eq!(names([text]), [name.parse().unwrap()], "{text}");
        }
        assert_eq!(names(["", "-", "é"]), []);
        assert_eq!(names(["web", "db", "WEB"]).len(), 2);
    }
}
