//! Templates such as `{{.Name}}`: the part of Go's text/template that Docker's users need, with Go's rules for truth,
//! spaces and printing, plus Docker's functions and its `table` prefix. `define`, `template`, `block`, `break`,
//! `continue`, `call` and HTML escaping are missing. Unlike in Go, a missing field is an error that lists the existing
//! ones. No error shows a value, which may be a secret.
//!
//! This is our own implementation, because the only crate with Go's templates puts the error text into the output.

mod budget;
mod compare;
mod container;
mod eval;
mod facts;
mod functions;
#[cfg(test)]
mod fuzz;
mod header;
mod lex;
mod parse;
mod printf;
#[cfg(test)]
mod tests;

pub use budget::Budget;
pub use container::{check_templates, fill_templates};
pub use facts::{Named, TaskFacts};
use parse::Node;
use serde_json::Value;

/// A parsed template.
#[derive(Debug, Clone, PartialEq)]
pub struct Template {
    nodes: Vec<Node>,
    pub is_table: bool,
}

impl Template {
    pub fn parse(text: &str) -> Result<Self, String> {
        let (is_table, text) = match text.strip_prefix("table ") {
            Some(rest) => (true, rest),
            None => (false, text),
        };
        Ok(Self { nodes: parse::parse(text)?, is_table })
    }

    pub fn render(&self, value: &Value) -> Result<String, String> {
        self.render_within(value, &mut Budget::of_output())
    }

    pub fn render_within(&self, value: &Value, budget: &mut Budget) -> Result<String, String> {
        eval::render(&self.nodes, value, budget)
    }

    /// The header of a table, in Docker's words. `id` is the header of the id column, such as `NETWORK ID`.
    pub fn header(&self, id: &str) -> String {
        header::header(&self.nodes, id)
    }
}
