//! What clients send about the containers, images and volumes of one host.
