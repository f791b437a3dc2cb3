//! Commands from another machine: contexts, and ssh.
