//! What is wrong with a host's network, and only its operator can mend.

/// One trouble. Its message names the cause and the remedy, and stays the same for as long as the trouble lasts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Trouble {
    pub kind: TroubleKind,
    pub message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TroubleKind {
    /// A rule of another program cuts containers off.
    Firewall,
    /// The table of tracked connections is nearly full.
    Conntrack,
    /// A table of neighbours is nearly full.
    Neighbours,
}
