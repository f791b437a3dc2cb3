//! What a registry asks for when it answers 401: the header `WWW-Authenticate`.

use reqwest::{
    Url,
    header::{HeaderMap, WWW_AUTHENTICATE},
};
use std::collections::BTreeMap;

/// The parameters of a `Bearer` challenge: `Bearer realm="https://…",service="…",scope="…"`.
pub(super) struct Bearer(BTreeMap<String, String>);

impl Bearer {
    pub(super) fn find(headers: &HeaderMap) -> Option<Self> {
        let challenges = headers.get_all(WWW_AUTHENTICATE).iter().filter_map(|value| value.to_str().ok());
        let (_, mut rest) = challenges
            .filter_map(|challenge| challenge.trim().split_once(' '))
            .find(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))?;
        let mut parameters = BTreeMap::new();
        while let Some((key, value)) = rest.split_once('=') {
            let (value, after) = match value.strip_prefix('"') {
                Some(quoted) => quoted.split_once('"')?,
                None => value.split_once(',').unwrap_or((value, "")),
            };
            parameters.entry(key.trim_matches([' ', ',']).to_ascii_lowercase()).or_insert_with(|| value.to_owned());
            rest = after;
        }
        Some(Self(parameters))
    }

    /// The URL that issues the token. The challenge's scope takes precedence, because a registry may know a repository
    /// by another name.
    pub(super) fn token_url(&self, repository: Option<&str>) -> Option<Url> {
        let own = repository.map(|repository| format!("repository:{repository}:pull"));
        let scopes = self.0.get("scope").filter(|scope| !scope.is_empty()).or(own.as_ref());
        let scopes = scopes.into_iter().flat_map(|scopes| scopes.split_whitespace()).map(|scope| ("scope", scope));
        let service = self.0.get("service").map(|service| ("service", service.as_str()));
        let url = Url::parse_with_params(self.0.get("realm")?, service.into_iter().chain(scopes)).ok()?;
        matches!(url.scheme(), "http" | "https").then_some(url)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bearer_challenge_says_where_to_get_a_token_and_for_which_scope() {
        for (challenge, url) in [
            (
                r#"Bearer realm="https://auth.test/token",service="r",scope="a:b:pull,push c:d:pull""#,
                Some("https://auth.test/token?service=r&scope=a%3Ab%3Apull%2Cpush&scope=c%3Ad%3Apull"),
            ),
            (
                "bearer Realm=https://x/?a=b, service=\"y\"",
                Some("https://x/?a=b&service=y&scope=repository%3Aapp%3Apull"),
            ),
            ("Bearer realm=\"file:///token\"", None),
            ("Bearer realm=\"cut", None),
            ("Negotiate", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.append(WWW_AUTHENTICATE, "Basic realm=\"x\"".parse().unwrap());
            headers.append(WWW_AUTHENTICATE, challenge.parse().unwrap());
            let found = Bearer::find(&headers).and_then(|bearer| bearer.token_url(Some("app")));
            assert_eq!(found.as_ref().map(Url::as_str), url, "{challenge}");
        }
    }
}
