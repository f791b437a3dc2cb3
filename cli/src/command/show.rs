//! Prints results in the format that `--format` selects.

use serde::Serialize;
use serde_json::Value;
use shoal_flags::args::Form;
use shoal_template::Template;

use crate::{
    failure::Failure,
    out,
    table::{pretty, value},
};

/// Prints the rows of a listing; `table` prints them if no format is given. `id` is the header of the id column, as in
/// Docker.
pub(crate) fn rows<R: Serialize>(
    form: Option<&Form>,
    id: &str,
    rows: &[R],
    table: impl FnOnce() -> Result<(), Failure>,
) -> Result<(), Failure> {
    match form {
        None | Some(Form::Table | Form::Pretty) => table(),
        Some(Form::Json) => rows.iter().try_for_each(out::json),
        Some(Form::Template(template)) => by(template, id, rows.iter().map(value)),
    }
}

/// Prints the output of `inspect`: an array, or one object per line with `--format json`.
pub(super) fn inspected(form: Option<&Form>, values: &[Value]) -> Result<(), Failure> {
    match form {
        None | Some(Form::Table) => out::json_array(values),
        Some(Form::Pretty) => {
            values.iter().map(pretty::lines).collect::<Vec<_>>().join(&String::new()).iter().try_for_each(out::row)
        }
        Some(Form::Json) => values.iter().try_for_each(out::json),
        Some(Form::Template(template)) => by(template, "ID", values.iter().cloned()),
    }
}

/// Prints one object; `words` prints it if no format is given.
pub(super) fn one(
    form: Option<&Form>,
    of: &impl Serialize,
    words: impl FnOnce() -> Result<(), Failure>,
) -> Result<(), Failure> {
    match form {
        None | Some(Form::Table | Form::Pretty) => words(),
        Some(Form::Json) => out::json(of),
        Some(Form::Template(template)) => by(template, "ID", [value(of)]),
    }
}

/// Prints one line per value, as an aligned table if the template begins with `table`.
fn by(template: &Template, id: &str, values: impl IntoIterator<Item = Value>) -> Result<(), Failure> {
    let render = |value| template.render(&value).map_err(|why| Failure::usage(format!("format: {why}")));
    let lines = values.into_iter().map(render).collect::<Result<Vec<String>, Failure>>()?;
    if !template.is_table {
        return lines.iter().try_for_each(out::line);
    }
    let cells = |line: &String| line.split('\t').map(str::to_owned).collect::<Vec<_>>();
    let header = cells(&template.header(id));
    out::table(&header.iter().map(String::as_str).collect::<Vec<_>>(), lines.iter().map(cells).collect())
}
