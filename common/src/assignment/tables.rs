//! The operations that all tables of an assignment have in common: compare, change, store and load.
//!
//! One list of tables defines the assignment, its delta, and the rows that a host stores. Only the protobuf messages
//! name each table again.

use serde::Serialize;

use crate::{NetworkId, NodeId, ServiceId, WorkloadId};

/// A store of rows by key. A key is the letter of a table, followed by ids as big-endian 64-bit numbers.
pub trait Store {
    type Error;

    /// Writes a row, or removes it.
    fn put(&mut self, key: Vec<u8>, row: Option<&impl Serialize>) -> Result<(), Self::Error>;
}

/// The ids in a key.
pub(super) trait Ids: Sized {
    fn append(self, key: Vec<u8>) -> Vec<u8>;
    /// Reads the ids, and also returns the bytes that follow them.
    fn read(bytes: &[u8]) -> Option<(Self, &[u8])>;
}

macro_rules! ids {
    ($($id:ident),*) => {$(
        impl Ids for $id {
            fn append(self, mut key: Vec<u8>) -> Vec<u8> {
                key.extend(self.0.to_be_bytes());
                key
            }

            fn read(bytes: &[u8]) -> Option<(Self, &[u8])> {
                bytes.split_first_chunk().map(|(id, rest)| (Self(u64::from_be_bytes(*id)), rest))
            }
        }
    )*};
}

ids!(NetworkId, NodeId, ServiceId, WorkloadId);

impl<A: Ids, B: Ids> Ids for (A, B) {
    fn append(self, key: Vec<u8>) -> Vec<u8> {
        self.1.append(self.0.append(key))
    }

    fn read(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (first, rest) = A::read(bytes)?;
        B::read(rest).map(|(second, rest)| ((first, second), rest))
    }
}

/// Defines `Assignment` and `AssignmentDelta` from one list of tables.
macro_rules! assignment {
    ($($(#[$attribute:meta])* $letter:literal $table:ident: $map:ident<$key:ty, $row:ty>,)*) => {
        /// The desired state of one node. Rows that can be numerous are shared, so that creating and comparing
        /// assignments only costs work for rows that differ.
        #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(deny_unknown_fields)]
        pub struct Assignment {
            pub generation: Generation,
            /// The node itself; `None` only in the empty assignment of a host that has not received one yet.
            pub node: Option<NodeAssignment>,
            $($(#[$attribute])* #[serde(default)] pub $table: $map<$key, $row>,)*
        }

        /// The difference between the assignments at `from` and at `to`.
        #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(deny_unknown_fields)]
        pub struct AssignmentDelta {
            pub from: Generation,
            pub to: Generation,
            pub node: Option<NodeAssignment>,
            $($(#[$attribute])* #[serde(default)] pub $table: <$map<$key, $row> as Table>::Delta,)*
        }

        $(impl Row for $row {})*

        impl AssignmentDelta {
            pub fn between(old: &Assignment, new: &Assignment) -> Self {
                let (from, to, node) = (old.generation, new.generation, new.node.clone());
                Self { from, to, node, $($table: old.$table.delta(&new.$table),)* }
            }

            /// Whether only the generation differs.
            pub fn changes_nothing(&self, old: &Assignment) -> bool {
                self.node == old.node $(&& self.$table.is_empty())*
            }

            /// Writes the rows that have changed, and removes those that are gone.
            pub fn store<S: Store>(&self, store: &mut S) -> Result<(), S::Error> {
                $(for (ids, row) in <$map<$key, $row>>::changes(&self.$table) {
                    store.put(tables::Ids::append(ids, vec![$letter]), row)?;
                })*
                Ok(())
            }
        }

        impl Assignment {
            /// How many rows all tables have.
            pub fn rows(&self) -> usize {
                [$(self.$table.rows()),*].iter().sum()
            }

            /// Adds a row that [`AssignmentDelta::store`] wrote. Fails if the key or the value fits no table.
            pub fn load<'de, D: serde::Deserializer<'de>>(&mut self, key: &[u8], row: D) -> Result<(), D::Error> {
                match key {
                    $([$letter, ids @ ..] => if let Some((ids, [])) = tables::Ids::read(ids) {
                        return <$row>::deserialize(row).map(|row| self.$table.put(ids, Some(row)));
                    })*
                    _ => {}
                }
                Err(serde::de::Error::custom(format!("the key {key:02x?} is unknown")))
            }

            fn fold_rows(&mut self, delta: &AssignmentDelta) {
                $(self.$table.fold(&delta.$table);)*
            }
        }
    };
}

pub(super) use assignment;
