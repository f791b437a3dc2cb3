//! Docker's clients change services, networks, secrets, configs and nodes.
