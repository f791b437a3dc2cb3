//! What lets an ordinary gRPC client find the API.

use std::collections::BTreeSet;

use crate::{Call, Needs};

/// The encoded `FileDescriptorSet` of all `.proto` files, with their comments.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// The full names of the services that have a call for users, such as `shoal.v1.Control`.
pub fn services_for_users() -> BTreeSet<&'static str> {
    let calls = Call::ALL.iter().filter(|call| call.needs() != Needs::Host);
    calls.filter_map(|call| call.path().split('/').nth(1)).collect()
}

/// Whether the path is a call of gRPC's own services for health and reflection. Any user may make these.
pub fn is_standard(path: &str) -> bool {
    [
        "/grpc.health.v1.Health/Check",
        "/grpc.health.v1.Health/Watch",
        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
    ]
    .contains(&path)
}
