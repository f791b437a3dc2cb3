//! Logins, tokens, mirrors and proxies: who gets to see which secret.

use shoal_common::registry::RegistrySettings;
use shoal_image::{Access, Registries};

use super::{
    configure, fails, login,
    mock::{Answer, Content, Mock, Request, layer},
    store,
};
use crate::common::within;

/// The login `me:pw`.
const BASIC: &str = "Basic bWU6cHc=";

fn private(content: &Content, request: &Request, accepted: &str) -> Answer {
    match request.header("authorization") == Some(accepted) {
        true => content.serve(request),
        false => Answer::new(401, "").header("WWW-Authenticate", "Basic realm=\"x\""),
    }
}

fn logged_in(password: &str, settings: RegistrySettings) -> Access {
    Access { login: Some(login(password)), settings }
}

#[tokio::test]
async fn a_private_image_needs_a_login_and_gets_the_digest_of_its_registry() {
    let content = Content::of_one_image(&[]);
    let (mock, (_host, images)) = (Mock::start(move |r| private(&content, r, BASIC)).await, store().await);
    let name = mock.image("team/app:latest");
    assert!(!fails(&images, &name, &["401", &format!("shoal login {}", mock.host)]).await);
    within(images.check_login(&mock.host, login("pw"))).await.unwrap();
    assert!(matches!(within(images.check_login(&mock.host, login("no"))).await, Err(shoal_image::Error::Login { .. })));
    configure(&images, [(&mock.host, logged_in("pw", RegistrySettings::default()))]);
    let pinned = within(images.pinned(&name)).await.unwrap();
    assert!(pinned.reference.starts_with(&format!("{name}@sha256:")), "{pinned:?}");
    within(images.pull(&pinned.reference)).await.unwrap();
    assert_eq!(within(images.pinned(&pinned.reference)).await.unwrap(), pinned);
}

#[tokio::test]
async fn without_an_answer_about_the_login_no_registry_is_asked() {
    let (mock, (_host, images)) = (Mock::start(|_| Answer::new(200, "")).await, store().await);
    images.use_registries(Registries::new(|_| Box::pin(async { Err("no manager answers".to_owned()) })));
    assert!(fails(&images, &mock.image("app"), &["no manager answers"]).await);
    assert!(mock.requests(&[]).is_empty());
}

/// A token lasts some minutes, and the layers of a large image may take longer.
#[tokio::test]
async fn a_token_has_the_scope_of_the_challenge_and_is_fetched_again_once_when_it_has_expired() {
    let content = Content::of_one_image(&[&layer("a", 1), &layer("b", 1), &layer("c", 1)]);
    let mock = Mock::start(move |r| {
        if r.path == "/auth?service=this&scope=repository%3Amapped%3Apull" {
            return Answer::new(200, format!(r#"{{"access_token": "t{}"}}"#, r.nth));
        }
        let answer = content.serve(r);
        let is_layer = answer.body.len() > 1024;
        if r.header("authorization") == Some(if is_layer { "Bearer t1" } else { "Bearer t0" }) {
            return answer;
        }
        let realm = format!("http://{}/auth", r.headers["host"]);
        let challenge = format!(r#"Bearer realm="{realm}",service="this",scope="repository:mapped:pull""#);
        Answer::new(401, "").header("WWW-Authenticate", challenge)
    })
    .await;
    let (_host, images) = store().await;
    within(images.pull(&mock.image("team/app"))).await.unwrap();
    assert_eq!(mock.requests(&["/auth"]).len(), 2);
}

#[tokio::test]
async fn a_store_behind_a_redirect_sees_no_login_and_no_error_shows_its_signature() {
    const SIGNED: &str = "/signed-path/blob?Signature=signed-query";
    let cdn = Mock::start(|r| match &*r.path {
        "/first" => Answer::new(302, "").header("Location", SIGNED),
        path => Answer::new(401, format!("{} has expired", path.rsplit('/').next().unwrap()))
            .header("WWW-Authenticate", format!("Bearer realm=\"http://{}/auth\"", r.headers["host"])),
    })
    .await;
    let (content, to) = (Content::of_one_image(&[]), cdn.host.clone());
    let mock = Mock::start(move |r| match (r.path.contains("/blobs/"), r.path.contains("/away/")) {
        (true, false) => Answer::new(307, "").header("Location", format!("http://{to}/first")),
        (true, true) => Answer::new(307, "").header("Location", format!("http://127.0.0.1:1{SIGNED}")),
        (false, _) => private(&content, r, BASIC),
    })
    .await;
    let (_host, images) = store().await;
    configure(&images, [(&mock.host, logged_in("pw", RegistrySettings::default()))]);
    let error = within(images.pull(&mock.image("app"))).await.unwrap_err().to_string();
    assert!(error.ends_with(&format!("{} answers 401 Unauthorized: blob has expired", cdn.host)), "{error}");
    assert_eq!(cdn.requests(&[]).iter().map(|r| r.header("authorization")).collect::<Vec<_>>(), [None, None]);
    let error = within(images.pull(&mock.image("away"))).await.unwrap_err().to_string();
    assert!(error.contains("cannot connect to 127.0.0.1:1") && !error.contains("signed"), "{error}");
}

#[tokio::test]
async fn mirrors_are_asked_in_order_with_their_own_logins_and_then_the_registry() {
    let content = Content::of_one_image(&[&layer("file", 10)]);
    let own = content.clone();
    let registry = Mock::start(move |r| private(&own, r, BASIC)).await;
    let empty = Mock::start(|_| Answer::new(404, "")).await;
    let damaged = Mock::start(move |r| {
        // The header has the login `me:other`.
        let mut answer = private(&content, r, "Basic bWU6b3RoZXI=");
        if answer.body.len() > 1024 {
            answer.body.fill(0);
        }
        answer
    })
    .await;
    let mirrors = ["127.0.0.1:1", &empty.host, &damaged.host].map(|host| format!("http://{host}")).into();
    let settings = RegistrySettings { mirrors, ..RegistrySettings::default() };
    let (_host, images) = store().await;
    configure(
        &images,
        [(&registry.host, logged_in("pw", settings)), (&damaged.host, logged_in("other", RegistrySettings::default()))],
    );
    within(images.pull(&registry.image("app"))).await.unwrap();
    assert_eq!(empty.requests(&[&format!("?ns={}", registry.host)]).len(), 4, "tag, manifest, configuration, layer");
    assert!(empty.requests(&[]).iter().all(|r| r.header("authorization").is_none()));
    assert!(damaged.requests(&[]).iter().all(|r| r.header("authorization") != Some(BASIC)));
    assert_eq!((registry.requests(&["/manifests/"]).len(), registry.requests(&["/blobs/"]).len()), (0, 2));
    assert!(!fails(&images, &registry.image("app:none"), &["(mirror: cannot connect to 127.0.0.1:1"]).await);
}

/// The environment belongs to the process, so the test runs itself again with another.
#[tokio::test]
async fn a_proxy_is_named_and_not_used_for_loopback_and_plain_http_needs_no_ca_bundle() {
    let content = Content::of_one_image(&[]);
    let mock = Mock::start(move |r| match &*r.method {
        "CONNECT" => Answer::new(if r.nth < 2 { 503 } else { 407 }, ""),
        _ => content.serve(r),
    })
    .await;
    let Ok(proxy) = std::env::var("SHOAL_TEST_PROXY") else {
        let (url, nothing) = (format!("http://me:pw@{}", mock.host), tempfile::tempdir().unwrap());
        let mut again = tokio::process::Command::new(std::env::current_exe().unwrap());
        again.args(["--exact", std::thread::current().name().unwrap()]).env("SHOAL_TEST_PROXY", &mock.host);
        again.envs([("HTTP_PROXY", &*url), ("HTTPS_PROXY", &url), ("NO_PROXY", ""), ("SSL_CERT_FILE", "/dev/null")]);
        let ran = within(again.env("SSL_CERT_DIR", nothing.path()).kill_on_drop(true).output()).await.unwrap();
        assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stdout));
        assert_eq!(mock.requests(&["CONNECT"]).len(), 3, "a proxy that is overloaded is asked again");
        let proxied = mock.requests(&[]);
        assert!(!proxied.is_empty() && proxied.iter().all(|r| r.path.contains(".test")), "{proxied:#?}");
        assert!(
            proxied.iter().all(|r| r.header("proxy-authorization").or(r.header("Proxy-Authorization")) == Some(BASIC))
        );
        return;
    };
    let (_host, images) = store().await;
    let settings = RegistrySettings { http: true, ..RegistrySettings::default() };
    configure(&images, [("plain.test", Access { login: None, settings })]);
    within(images.pull(&mock.image("app"))).await.unwrap();
    within(images.pull("plain.test/app")).await.unwrap();
    fails(&images, "secure.test/app", &[&format!("cannot connect to secure.test through the proxy {proxy}:")]).await;
}

#[tokio::test]
async fn an_identity_token_is_exchanged_as_a_refresh_token() {
    let content = Content::of_one_image(&[]);
    let mock = Mock::start(move |r| match (&*r.method, &*r.path) {
        ("POST", "/auth") => Answer::new(200, r#"{"access_token": "t"}"#),
        _ if r.header("authorization") == Some("Bearer t") => content.serve(r),
        _ => {
            let challenge = format!(r#"Bearer realm="http://{}/auth",service="this""#, r.headers["host"]);
            Answer::new(401, "").header("WWW-Authenticate", challenge)
        }
    })
    .await;
    let (_host, images) = store().await;
    let token = shoal_image::Login { username: "<token>".to_owned(), password: "r+1".to_owned() };
    within(images.pull_as(&mock.image("app"), None, Some(token))).await.unwrap();
    let form =
        "service=this&scope=repository%3Aapp%3Apull&grant_type=refresh_token&refresh_token=r%2B1&client_id=shoal";
    assert_eq!(mock.requests(&["/auth"])[0].body, form);
}
