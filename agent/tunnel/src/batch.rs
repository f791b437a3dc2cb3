//! Datagrams that wait for one system call.

/// The longest payload of one call.
const MAX_PAYLOAD_BYTES: usize = 65_000;
/// How many datagrams one call can take (UDP_MAX_SEGMENTS of kernels before 6.9).
const MAX_SEGMENTS: usize = 64;

/// They have one destination, and one length, except for the last. `send` gets their bytes, that length, and the destination.
pub(crate) struct Batch<To, F> {
    send: F,
    bytes: Vec<u8>,
    used: usize,
    segment: usize,
    count: usize,
    to: Option<To>,
}

impl<To: PartialEq, F: Fn(&[u8], usize, To)> Batch<To, F> {
    pub(crate) fn new(send: F) -> Self {
        Self { send, bytes: vec![0; 2 << 16], used: 0, segment: 0, count: 0, to: None }
    }

    /// Where to write the next datagram, which [`Batch::add`] then takes.
    pub(crate) fn next_buffer(&mut self) -> &mut [u8] {
        &mut self.bytes[self.used..]
    }

    /// Adds the datagram that was written to [`Batch::next_buffer`]. If its destination or length does not fit the batch,
    /// sends the batch first.
    pub(crate) fn add(&mut self, length: usize, to: To) {
        if length == 0 {
            return;
        }
        let is_after_a_shorter_one = self.used < self.segment * self.count;
        let fits = self.to.as_ref() == Some(&to)
            && length <= self.segment
            && !is_after_a_shorter_one
            && self.count < MAX_SEGMENTS
            && self.used + length <= MAX_PAYLOAD_BYTES;
        if !fits {
            let at = self.used;
            self.send();
            self.bytes.copy_within(at..at + length, 0);
            (self.segment, self.to) = (length, Some(to));
        }
        self.used += length;
        self.count += 1;
    }

    pub(crate) fn send(&mut self) {
        if let Some(to) = self.to.take() {
            (self.send)(&self.bytes[..self.used], self.segment, to);
        }
        (self.used, self.segment, self.count) = (0, 0, 0);
    }
}
