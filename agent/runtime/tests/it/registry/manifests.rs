//! Which image a name stands for.

use serde_json::{Value, json};
use shoal_image::Pinned;

use super::{
    fails,
    mock::{Answer, Content, Mock, OURS, digest, layer},
    store,
};
use crate::common::within;

/// No host has an emulator for it.
const FOREIGN: &str = "sparc64";

fn entry(mut descriptor: Value, os: &str, architecture: &str, variant: &str) -> Value {
    descriptor["platform"] = json!({ "os": os, "architecture": architecture, "variant": variant });
    descriptor
}

/// Images and indexes of all kinds, each under a tag that says which.
fn content() -> Content {
    let mut content = Content::default();
    let (ours, foreign) = (content.image("ours", OURS, &[]), content.image("foreign", FOREIGN, &[]));
    let (sibling, attestation) = (content.image("sibling", "386", &[]), content.image("attestation", "unknown", &[]));
    let mut index =
        |tag, entries: &[Value]| content.document(tag, &json!({ "manifests": entries, "annotations": null }));
    let several = index(
        "several",
        &[
            entry(attestation, "unknown", "unknown", ""),
            entry(foreign.clone(), "windows", OURS, ""),
            entry(sibling, "linux", "386", ""),
            entry(ours.clone(), "linux", OURS, ""),
        ],
    );
    let others = index("others", &[entry(foreign.clone(), "linux", FOREIGN, "v9")]);
    index("unlabelled", &[foreign.clone(), ours]);
    index("cross-built", &[entry(foreign, "linux", OURS, "")]);
    let mut inner = index("nested", &[others, several]);
    for _ in 0..4 {
        inner = index("deep", &[inner]);
    }
    let config = br#"{"config":{"User":"embedded"},"rootfs":{"type":"layers"}}"#;
    let config =
        json!({ "digest": digest(config), "size": config.len(), "data": data_encoding::BASE64.encode(config) });
    content.document("embedded", &json!({ "config": config, "layers": null }));
    let mut chart = content.blob(b"{}");
    chart["mediaType"] = json!("application/vnd.cncf.helm.config.v1+json");
    content.document("chart", &json!({ "config": chart, "layers": [] }));
    content.document("old", &json!({ "schemaVersion": 1, "fsLayers": [] }));
    content
}

#[tokio::test]
async fn the_image_for_this_host_is_found_or_the_error_says_what_there_is() {
    let content = content();
    let (mock, (_host, images)) = (Mock::start(move |r| content.serve(r)).await, store().await);
    for (tag, chosen) in [
        ("several", "ours"),
        ("nested", "ours"),
        ("unlabelled", "ours"),
        ("cross-built", "foreign"),
        ("embedded", "embedded"),
    ] {
        let image = within(images.pull(&mock.image(&format!("app:{tag}")))).await.unwrap();
        assert_eq!(image.config.config.user.as_deref(), Some(chosen), "{tag}");
    }
    for (tag, says) in [
        ("foreign", &*format!("it is built for linux/sparc64, and this host is linux/{OURS}")),
        ("others", "it is built for linux/sparc64/v9, and"),
        ("deep", "nested more than 3 deep"),
        ("chart", "an artifact of type \"application/vnd.cncf.helm.config.v1+json\""),
        ("old", "schema 1"),
        ("none", "MANIFEST_UNKNOWN manifest unknown; check the image's name and tag"),
    ] {
        assert!(!fails(&images, &mock.image(&format!("app:{tag}")), &[says]).await, "{tag}");
    }
}

#[tokio::test]
async fn a_platform_that_is_asked_for_is_pulled_or_refused() {
    let content = content();
    let (mock, (_host, images)) = (Mock::start(move |r| content.serve(r)).await, store().await);
    let pull = async |tag: &str, platform: &str| {
        within(images.pull_for(&mock.image(&format!("app:{tag}")), platform.parse().ok())).await
    };
    for tag in ["foreign", "others"] {
        assert_eq!(pull(tag, "linux/sparc64").await.unwrap().config.architecture, "sparc64", "{tag}");
    }
    let said = pull("several", "linux/mips").await.unwrap_err().to_string();
    assert!(said.contains("and not for linux/mips"), "{said}");
}

fn platforms(pinned: &Pinned) -> String {
    pinned.platforms.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn a_tag_that_has_not_moved_is_pinned_with_one_head_also_after_a_restart() {
    let content = content();
    let (mock, (host, images)) = (Mock::start(move |r| content.serve(r)).await, store().await);
    let mut first = Vec::new();
    for (tag, expected) in [
        ("foreign", "linux/sparc64".to_owned()),
        ("nested", format!("linux/386 linux/{OURS} linux/sparc64/v9 windows/{OURS}")),
        ("embedded", String::new()),
    ] {
        let name = mock.image(&format!("app:{tag}"));
        let pinned = within(images.pinned(&name)).await.unwrap();
        assert!(pinned.reference.starts_with(&format!("{name}@sha256:")), "{pinned:?}");
        assert_eq!(platforms(&pinned), expected);
        first.push((name, pinned));
    }
    let (images, before) = (host.open().await.images().clone(), mock.requests(&[]).len());
    for (name, pinned) in &first {
        assert_eq!(&within(images.pinned(name)).await.unwrap(), pinned);
        assert_eq!(&within(images.pinned(&pinned.reference)).await.unwrap(), pinned);
    }
    assert_eq!(mock.requests(&[])[before..].iter().map(|r| &*r.method).collect::<Vec<_>>(), ["HEAD"; 3]);
}

#[tokio::test]
async fn a_registry_that_answers_no_head_is_asked_with_get() {
    for status in [405, 200] {
        let content = Content::of_one_image(&[]);
        let mock =
            Mock::start(move |r| if r.method == "HEAD" { Answer::new(status, "") } else { content.serve(r) }).await;
        let (_host, images) = store().await;
        within(images.pull(&mock.image("app"))).await.unwrap();
        assert_eq!(mock.requests(&["GET", "/manifests/"]).len(), 1, "{status}");
    }
}

#[tokio::test]
async fn a_digest_and_a_loaded_image_are_pinned_without_a_registry() {
    let (_host, images) = store().await;
    // Nothing listens there.
    let (tagged, by_digest) = ("127.0.0.1:1/app:v1", format!("127.0.0.1:1/app@{}", digest(b"")));
    let pinned = within(images.pinned(&by_digest)).await.unwrap();
    assert_eq!(pinned, Pinned { reference: by_digest, platforms: vec![] });
    assert!(within(images.pinned(tagged)).await.unwrap_err().is_transient());
    images.import(std::io::Cursor::new(layer("file", 1)), tagged, vec![]).await.unwrap();
    let pinned = within(images.pinned(tagged)).await.unwrap();
    assert_eq!((&*pinned.reference, platforms(&pinned)), (tagged, format!("linux/{OURS}")));
}
