//! Docker's clients change containers, images and volumes.
