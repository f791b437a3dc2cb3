//! The value of `--format`.

use std::str::FromStr;

use shoal_template::Template;

#[derive(Debug, Clone, PartialEq)]
pub enum Form {
    /// One object per line.
    Json,
    /// The same output as without `--format`.
    Table,
    /// Indented text for people. Only `inspect` has it.
    Pretty,
    Template(Template),
}

impl FromStr for Form {
    type Err = String;

    fn from_str(s: &str) -> Result<Self, String> {
        match s {
            "json" => Ok(Self::Json),
            "pretty" => Ok(Self::Pretty),
            "table" => Ok(Self::Table),
            template => Template::parse(template).map(Self::Template),
        }
    }
}
