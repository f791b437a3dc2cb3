//! Registries that fail, stall or lie, and pulls that overlap.

use futures::future::join_all;
use sha2::{Digest, Sha256};
use shoal_image::{Access, Progress};
use shoal_runtime::Images;
use std::time::Duration;
use tokio::sync::watch;

use super::{
    configure, fails, login,
    mock::{Answer, Content, End, FLOOD_BYTES, Mock, OURS, Request, digest, layer},
    store, until,
};
use crate::common::within;

fn pulling(images: &Images, image: &str) -> tokio::task::JoinHandle<Result<String, String>> {
    let (images, image) = (images.clone(), image.to_owned());
    tokio::spawn(async move { images.ensure(&image).await.map(|image| image.id).map_err(|e| e.to_string()) })
}

#[tokio::test]
async fn twenty_images_arrive_although_a_fifth_of_all_requests_fail() {
    let mut content = Content::default();
    for n in 0..20 {
        content.image(&format!("v{n}"), OURS, &[&layer(&format!("own{n}"), 10_000)]);
    }
    let mock = Mock::start(move |r| match Sha256::digest(format!("{} {} {}", r.method, r.path, r.nth))[0] % 15 {
        0 => Answer::new(503, "try later"),
        1 => Answer::new(429, "slow down").header("Retry-After", 0),
        2 => content.serve(r).end(End::Cut),
        _ => content.serve(r),
    })
    .await;
    let (_host, images) = store().await;
    let pulls = (0..20).map(|n| pulling(&images, &mock.image(&format!("app:v{n}"))));
    for pulled in within(join_all(pulls)).await {
        pulled.unwrap().unwrap();
    }
    assert_eq!(images.ls().await.unwrap().len(), 20);
    assert!(mock.requests(&[]).iter().filter(|r| r.nth > 0).count() >= 10, "requests did fail");
}

#[tokio::test]
async fn a_download_that_was_cut_is_continued_whatever_the_server_makes_of_a_range() {
    let blob = layer("file", 600_000);
    let (content, wanted) = (Content::of_one_image(&[&blob]), digest(&blob));
    let rest = format!("bytes={}-", blob.len() * 9 / 10);
    for (server, ranges) in [
        ("obeys", vec![None, Some(&*rest)]),
        ("ignores", vec![None, Some(&*rest)]),
        ("refuses", vec![None, Some(&*rest), None]),
    ] {
        let (content, cut) = (content.clone(), wanted.clone());
        let mock = Mock::start(move |r| match (server, r.header("range")) {
            _ if r.path.ends_with(&cut) && r.nth == 0 => content.serve(r).end(End::Cut),
            ("ignores", Some(_)) => content.serve(&Request { headers: [].into(), ..r.clone() }),
            ("refuses", Some(_)) => Answer::new(416, ""),
            _ => content.serve(r),
        })
        .await;
        let (_host, images) = store().await;
        within(images.pull(&mock.image("app"))).await.unwrap();
        let requests = mock.requests(&[&wanted]);
        assert_eq!(requests.iter().map(|r| r.header("range")).collect::<Vec<_>>(), ranges, "{server}");
    }
}

#[tokio::test]
async fn a_pause_that_a_registry_asks_for_holds_for_all_pulls_until_a_login() {
    let content = Content::of_one_image(&[]);
    let mock = Mock::start(move |r| match (r.path.split('/').nth(2).unwrap(), &*r.method) {
        ("short", "HEAD") if r.nth == 0 => Answer::new(503, "").header("Retry-After", 1),
        ("long", _) => Answer::new(429, "You have reached your pull rate limit.\n").header("Retry-After", 300),
        _ => content.serve(r),
    })
    .await;
    let (_host, images) = store().await;
    let words = ["429", "You have reached your pull rate limit.", &format!("shoal login {}", mock.host)];
    assert!(fails(&images, &mock.image("long"), &words).await);
    assert!(fails(&images, &mock.image("short"), &words).await);
    assert_eq!(mock.requests(&[]).len(), 2, "one HEAD and one GET, both of the first pull");

    configure(&images, [(&mock.host, Access { login: Some(login("pw")), ..Access::default() })]);
    within(images.pull(&mock.image("short"))).await.unwrap();
    let heads = mock.requests(&["HEAD /v2/short"]);
    assert!(heads[1].at - heads[0].at >= Duration::from_secs(1));
}

#[tokio::test]
async fn layers_come_in_parallel_and_once_and_a_waiter_that_leaves_ends_nothing() {
    let [base, one, two] = ["base", "one", "two"].map(|name| layer(name, 100_000));
    let mut content = Content::default();
    content.image("one", OURS, &[&base, &one, &base]);
    content.image("two", OURS, &[&base, &two]);
    let (gate, gated) = watch::channel(false);
    let mock = Mock::start(move |r| match content.serve(r) {
        layer if layer.body.len() > 100_000 => layer.end(End::Gated(gated.clone())),
        other => other,
    })
    .await;
    let (_host, images) = store().await;
    let names = ["app:one", "app:two"].map(|name| mock.image(name));
    let half = Some(Progress { done_bytes: base.len() as u64, total_bytes: 2 * base.len() as u64 });
    let first = pulling(&images, &names[0]);
    until(|| images.progress(&names[0]) == half).await;
    let others = [&names[0], &names[1]].map(|name| pulling(&images, name));
    until(|| images.progress(&names[1]) == half).await;
    first.abort();
    assert!(first.await.unwrap_err().is_cancelled());
    gate.send_replace(true);
    for pulled in within(join_all(others)).await {
        pulled.unwrap().unwrap();
    }
    assert!(mock.requests(&[]).iter().all(|r| r.nth == 0), "{:#?}", mock.requests(&[]));
    assert_eq!(images.progress(&names[0]), None);
}

#[tokio::test]
async fn the_next_pull_continues_a_layer_of_one_that_was_cancelled() {
    let blob = layer("file", 100_000);
    let (content, (_gate, gated)) = (Content::of_one_image(&[&blob]), watch::channel(false));
    let mock = Mock::start(move |r| match content.serve(r) {
        layer if layer.body.len() > 100_000 => layer.end(End::Gated(gated.clone())),
        other => other,
    })
    .await;
    let ((_host, images), name, half) = (store().await, mock.image("app"), blob.len() as u64 / 2);
    let first = pulling(&images, &name);
    until(|| images.progress(&name).is_some_and(|progress| progress.done_bytes == half)).await;
    first.abort();
    until(|| images.progress(&name).is_none()).await;
    within(images.pull(&name)).await.unwrap();
    assert_eq!(mock.requests(&[&digest(&blob)])[1].header("range"), Some(&*format!("bytes={half}-")));
}

#[tokio::test]
async fn all_who_wait_share_one_failure_and_the_next_pull_fetches_no_manifest() {
    let blob = layer("file", 10);
    let (content, lost) = (Content::of_one_image(&[&blob]), digest(&blob));
    let mock =
        Mock::start(move |r| if r.path.ends_with(&lost) { Answer::new(404, "") } else { content.serve(r) }).await;
    let ((_host, images), name) = (store().await, mock.image("app"));
    for pulled in within(join_all((0..10).map(|_| images.ensure(&name)))).await {
        assert!(pulled.unwrap_err().to_string().contains("404"));
    }
    assert_eq!(mock.requests(&[&digest(&blob)]).len(), 1);
    assert!(!fails(&images, &name, &["404"]).await);
    assert_eq!(mock.requests(&["GET", "/manifests/"]).len(), 1);
}

#[tokio::test]
async fn content_that_does_not_match_its_digest_is_refused() {
    let blob = layer("file", 10);
    let content = Content::of_one_image(&[&blob]);
    // The manifest, the configuration and the layer are fetched in this order.
    for wrong in ["\"layers\":[", "rootfs", "file"] {
        let content = content.clone();
        let mock = Mock::start(move |r| {
            let mut answer = content.serve(r);
            if String::from_utf8_lossy(&answer.body).contains(wrong) {
                *answer.body.last_mut().unwrap() = b' ';
            }
            answer
        })
        .await;
        let (_host, images) = store().await;
        assert!(!fails(&images, &mock.image("app"), &["does not match its digest"]).await, "{wrong}");
    }
}

#[tokio::test]
async fn endless_answers_of_a_registry_are_cut_off() {
    let (_host, images) = store().await;
    let blob = layer("file", 10);
    for endless in ["manifest", "refusal", "token", "configuration", "layer"] {
        let (content, layer) = (Content::of_one_image(&[&blob]), digest(&blob));
        let mock = Mock::start(move |r| match endless {
            "refusal" if r.method == "GET" => Answer::new(400, "").end(End::Never),
            "token" if r.path.starts_with("/v2/") => Answer::new(401, "")
                .header("WWW-Authenticate", format!("Bearer realm=\"http://{}/auth\"", r.headers["host"])),
            "configuration" if !r.path.contains("/blobs/") => content.serve(r),
            "layer" if !r.path.ends_with(&layer) => content.serve(r),
            _ => Answer::new(200, "").end(End::Never),
        })
        .await;
        fails(&images, &mock.image("app"), &[if endless == "refusal" { "400" } else { "sends more than" }]).await;
        let sent = mock.flooded_bytes();
        assert!(0 < sent && sent < FLOOD_BYTES / 2, "{endless}: {sent} bytes were taken");
    }
}
