//! Sizes of messages on which both ends of a connection must agree.

/// The largest message between the command line, a daemon and the managers' API, in either direction. It holds a chunk
/// of an image, or the list of all tasks of a large cluster, with about 400 bytes for each.
pub const MAX_MESSAGE_BYTES: usize = 256 << 20;

/// The largest message with an assignment. A larger assignment travels in parts.
pub const MAX_ASSIGNMENT_BYTES: usize = 64 << 20;
