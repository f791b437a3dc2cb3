//! A domain name, split into lower-case labels for lookup.

use hickory_proto::{
    rr::Name,
    serialize::binary::{BinDecodable, BinDecoder},
};

/// The longest name, including the root's zero byte (RFC 1035 §2.3.4).
const MAX_BYTES: usize = 255;
/// The most one-byte labels that fit.
const MAX_LABELS: usize = 127;

/// A name in wire form (each label after its length), in lower case and without the root: `\x03web\x04blue`. The length
/// bytes keep a label that contains a dot apart from two labels. The bytes are inline, not on the heap, because every
/// query creates one.
#[derive(Clone)]
pub(crate) struct Labels {
    bytes: [u8; MAX_BYTES],
    /// The offset of each label, followed by the end of the name.
    starts: [u8; MAX_LABELS + 1],
    count: usize,
}

impl Labels {
    fn empty() -> Self {
        Self { bytes: [0; MAX_BYTES], starts: [0; MAX_LABELS + 1], count: 0 }
    }

    pub(crate) fn of(name: &Name) -> Self {
        let mut labels = Self::empty();
        for label in name.iter() {
            // A decoded name is never too long. If one were, it would be cut here, and the lookup would find nothing.
            if labels.push(label).is_none() {
                break;
            }
        }
        labels
    }

    /// Parses text such as `web.1`. `None` if it is not a domain name.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        Self::join(text.strip_suffix('.').unwrap_or(text).split('.').map(str::as_bytes))
    }

    /// Joins labels into a name. `None` if a label is empty or too long, or if the whole name is too long.
    pub(crate) fn join<'l>(from: impl IntoIterator<Item = &'l [u8]>) -> Option<Self> {
        let mut labels = Self::empty();
        for label in from {
            labels.push(label)?;
        }
        Some(labels)
    }

    fn push(&mut self, label: &[u8]) -> Option<()> {
        let at = self.end();
        let next = at + 1 + label.len();
        // One byte stays free for the root.
        if label.is_empty() || label.len() > 63 || next >= MAX_BYTES {
            return None;
        }
        self.bytes[at] = label.len() as u8;
        self.bytes[at + 1..next].copy_from_slice(label);
        self.bytes[at + 1..next].make_ascii_lowercase();
        self.count += 1;
        self.starts[self.count] = next as u8;
        Some(())
    }

    /// Appends the labels of `parent`.
    pub(crate) fn under(&self, parent: &str) -> Option<Self> {
        let mut labels = self.clone();
        for label in parent.split('.') {
            labels.push(label.as_bytes())?;
        }
        Some(labels)
    }

    /// The number of labels in front of `domain`. `None` if the name is not in that domain.
    pub(crate) fn left_of(&self, domain: &str) -> Option<usize> {
        let mut left = self.count;
        for label in domain.rsplit('.') {
            left = left.checked_sub(1)?;
            if self.label(left) != label.as_bytes() {
                return None;
            }
        }
        Some(left)
    }

    fn end(&self) -> usize {
        usize::from(self.starts[self.count])
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// The offset of the `n`th label in the wire form.
    pub(crate) fn start(&self, n: usize) -> u8 {
        self.starts[n]
    }

    /// The bytes of the `n`th label from the left.
    pub(crate) fn label(&self, n: usize) -> &[u8] {
        &self.bytes[usize::from(self.starts[n]) + 1..usize::from(self.starts[n + 1])]
    }

    /// The labels in `range`, in wire form, for use as a lookup key.
    pub(crate) fn wire(&self, range: std::ops::Range<usize>) -> &[u8] {
        &self.bytes[usize::from(self.starts[range.start])..usize::from(self.starts[range.end])]
    }

    pub(crate) fn key(&self) -> Box<[u8]> {
        self.wire(0..self.count).into()
    }

    pub(crate) fn to_name(&self) -> Name {
        // The bytes after the name are zero, and there is always at least one. It is the root label.
        let wire = &self.bytes[..=self.end()];
        Name::read(&mut BinDecoder::new(wire)).expect("labels were checked when they were pushed")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_looked_up_in_lower_case_and_label_by_label() {
        let labels = Labels::parse("Web.1.BLUE").unwrap();
        assert_eq!(&*labels.key(), b"\x03web\x011\x04blue");
        assert_eq!(labels.wire(0..2), b"\x03web\x011");
        assert_eq!(labels.label(2), b"blue");
        assert_eq!(labels.to_name().to_string(), "web.1.blue.");
        assert_eq!(Labels::of(&labels.to_name()).key(), labels.key());
    }

    #[test]
    fn text_that_is_no_domain_name_does_not_parse() {
        for bad in ["", ".", "a..b", &"x".repeat(64), &"a.".repeat(128)] {
            assert!(Labels::parse(bad).is_none(), "{bad}");
        }
        let longest = Labels::parse(&"a.".repeat(127)).unwrap();
        assert_eq!(longest.to_name().num_labels(), 127);
    }

    #[test]
    fn a_name_is_in_a_domain_if_it_ends_with_all_its_labels() {
        let domain = "cluster.local";
        for (name, left) in [
            ("Cluster.Local", Some(0)),
            ("a.b.cluster.local", Some(2)),
            ("local", None),
            ("xcluster.local", None),
            ("cluster.local.x", None),
        ] {
            assert_eq!(Labels::parse(name).unwrap().left_of(domain), left, "{name}");
        }
    }

    #[test]
    fn a_dot_inside_a_label_does_not_split_it() {
        let name = Name::read(&mut BinDecoder::new(b"\x05web.1\x00")).unwrap();
        assert_ne!(Labels::of(&name).key(), Labels::parse("web.1").unwrap().key());
    }
}
