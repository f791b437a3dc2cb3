//! Pulls: from a mock registry with faults, and from Debian's `docker-registry`.

mod access;
mod faults;
mod manifests;
mod mock;
mod real;

use shoal_image::{Access, Login, Registries};
use shoal_runtime::Images;
use std::{collections::BTreeMap, time::Duration};

use crate::common::{Host, within};

/// Opens the image store of a new host. The caller must keep the host for as long as it uses the store.
async fn store() -> (Host, Images) {
    let host = Host::new();
    let images = host.open().await.images().clone();
    (host, images)
}

fn login(password: &str) -> Login {
    Login { username: "me".to_owned(), password: password.to_owned() }
}

fn configure<const N: usize>(images: &Images, all: [(&str, Access); N]) {
    let all: BTreeMap<String, Access> = all.into_iter().map(|(name, access)| (name.to_owned(), access)).collect();
    images.use_registries(Registries::new(move |name| {
        let access = all.get(&name).cloned().unwrap_or_default();
        Box::pin(async { Ok(access) })
    }));
}

/// Checks that the pull fails with all these words. Returns whether the failure is transient.
async fn fails(images: &Images, image: &str, words: &[&str]) -> bool {
    let error = within(images.pull(image)).await.unwrap_err();
    assert!(words.iter().all(|word| error.to_string().contains(word)), "expected {words:?} in: {error}");
    error.is_transient()
}

async fn until(holds: impl Fn() -> bool) {
    within(async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}
