//! Random changes of seeds, without knowledge of their format or of the code that they reach.

/// Bytes that end a range or have a meaning in many formats.
const EDGES: &[u8] = b"\0\x01\x7f\x80\xff\n\t \"'\\$:,=-./{}[]09";
/// Text that parsers often mishandle.
const WORDS: [&str; 5] = ["1e999", "é", "\u{1b}[2J", "../", "\r\n"];
/// Numbers at the ends of the usual types.
const NUMBERS: [&str; 8] =
    ["0", "-1", "255", "65535", "65536", "4294967295", "9223372036854775807", "18446744073709551615"];
const MAX_CHANGES: usize = 3;
/// The longest part that one change removes or copies.
const MAX_PART_BYTES: usize = 32;

pub(crate) struct Mutator<'a> {
    seeds: &'a [&'a [u8]],
    state: u64,
}

impl<'a> Mutator<'a> {
    pub(crate) fn new(seeds: &'a [&'a [u8]]) -> Self {
        Self { seeds, state: 0 }
    }

    /// A seed with a few changes.
    pub(crate) fn input(&mut self) -> Vec<u8> {
        let mut input = self.pick(self.seeds).to_vec();
        for _ in 0..=self.below(MAX_CHANGES) {
            self.change(&mut input);
        }
        input
    }

    fn change(&mut self, input: &mut Vec<u8>) {
        let mut at = self.below(input.len() + 1);
        let (removed, new) = match self.below(11) {
            0 => (1, vec![input.get(at).unwrap_or(&0) ^ (1 << self.below(8))]),
            1 => (1, vec![self.pick(EDGES)]),
            2 => (0, vec![self.pick(EDGES)]),
            3 => (self.below(2), self.pick(&WORDS).into()),
            4 => (1 + self.below(MAX_PART_BYTES), Vec::new()),
            5 => (0, self.part()),
            6 => (8, vec![self.pick(&[0, 0xff]); 8]),
            // The next number, as a whole.
            7 | 8 => {
                at += input[at..].iter().position(u8::is_ascii_digit).unwrap_or(0);
                (input[at..].iter().take_while(|byte| byte.is_ascii_digit()).count(), self.pick(&NUMBERS).into())
            }
            // The length stays, and so do the offsets in binary formats.
            _ => {
                let part = self.part();
                (part.len(), part)
            }
        };
        input.splice(at..input.len().min(at + removed), new);
    }

    fn part(&mut self) -> Vec<u8> {
        let seed = self.pick(self.seeds);
        let rest = &seed[self.below(seed.len() + 1)..];
        let longest = self.pick(&[2, 8, MAX_PART_BYTES]);
        rest[..rest.len().min(1 + self.below(longest))].to_vec()
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    /// A linear congruential generator with Knuth's constants. Its high bits are the good ones.
    fn below(&mut self, end: usize) -> usize {
        self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.state >> 33) as usize % end
    }
}
