//! The query parameters of a request.

use axum::{
    extract::FromRequestParts,
    http::{Uri, request::Parts},
};
use std::convert::Infallible;

#[derive(Debug, Default)]
pub(super) struct Query(Vec<(String, String)>);

impl<S: Sync> FromRequestParts<S> for Query {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::of(&parts.uri))
    }
}

impl Query {
    pub(super) fn of(uri: &Uri) -> Self {
        Self(form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).into_owned().collect())
    }

    pub(super) fn text(&self, key: &str) -> &str {
        self.all(key).last().unwrap_or_default()
    }

    /// The values of a parameter that may be repeated.
    pub(super) fn all(&self, key: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    /// Reads a boolean parameter as Docker does.
    pub(super) fn is_set(&self, key: &str) -> bool {
        !matches!(self.text(key).trim().to_lowercase().as_str(), "" | "0" | "no" | "false" | "none")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_decoded() {
        let uri = "/x?filters=%7B%22name%22%3A%5B%22a%20b%22%5D%7D&all=1&size=0&follow=true&tail=all&since=".parse();
        let query = Query::of(&uri.unwrap());
        assert_eq!(query.text("filters"), r#"{"name":["a b"]}"#);
        assert_eq!((query.text("tail"), query.text("since"), query.text("none")), ("all", "", ""));
        assert_eq!(
            ["all", "follow", "size", "since", "none"].map(|key| query.is_set(key)),
            [true, true, false, false, false]
        );
    }
}
