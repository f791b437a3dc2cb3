//! Reads an archive of images: that of `docker save`, or an OCI layout. Unlike a host, it takes all platforms.

use shoal_archive::{Kind, Owners, decompress, extract_chosen, images};
use shoal_common::upload::{CONFIG_MAX_BYTES, Digest};
use std::{
    collections::BTreeSet,
    io::{self, BufReader, Read},
    path::Path,
    sync::Arc,
};

use super::image::LocalImage;

#[derive(Debug)]
pub struct Archived {
    pub names: Vec<String>,
    pub image: LocalImage,
}

/// Unpacks the archive into a temporary directory. This blocks.
///
/// The layers in `held` need not be sent, so they are not stored if the archive names them by their digests. Docker does that
/// since version 25.
pub fn read_archive(archive: impl Read, held: &BTreeSet<Digest>) -> io::Result<Vec<Archived>> {
    let is_held = |path: &Path| {
        let digest = path.file_stem().and_then(|stem| format!("sha256:{}", stem.to_str()?).parse().ok());
        digest.is_some_and(|digest| held.contains(&digest))
    };
    let dir = Arc::new(tempfile::tempdir()?);
    extract_chosen(BufReader::new(decompress(archive)?), dir.path(), Owners::ThisUser, |entry| match &entry.kind {
        Kind::File(content) if content.is_sparse() => {
            Err(io::Error::other(format!("{:?} is a sparse file", entry.path)))
        }
        _ => Ok(!is_held(&entry.path)),
    })?;
    let mut found = Vec::<Archived>::new();
    for images::Image { mut names, config, layers, blobs, .. } in images::list(dir.path())? {
        let config = images::read_json_bytes(&config)?;
        if config.len() > CONFIG_MAX_BYTES {
            let why = format!("its configuration is larger than the limit of {CONFIG_MAX_BYTES} bytes");
            return Err(io::Error::other(why));
        }
        let image = LocalImage::new(config, layers, Arc::clone(&dir))?;
        // In an index, a tag alone is no name, and the entries without a name are the platforms of one image.
        let is_of_index = !blobs.is_empty();
        names.retain(|name| !is_of_index || name.contains([':', '/']));
        match found.iter_mut().find(|other| other.names == names && (is_of_index || !names.is_empty())) {
            Some(other) => other.image.merge(image),
            None => found.push(Archived { names, image }),
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use std::fs;

    fn archive(files: &[(String, Value)]) -> Vec<u8> {
        let mut tar = tar::Builder::new(Vec::new());
        for (name, content) in files {
            let (mut header, content) = (tar::Header::new_ustar(), content.to_string());
            header.set_size(content.len() as u64);
            header.set_mode(0o644);
            tar.append_data(&mut header, name, content.as_bytes()).expect("it is in memory");
        }
        tar.into_inner().expect("it is in memory")
    }

    fn blob(n: u8, content: Value) -> (String, Value) {
        (format!("blobs/{}", Digest([n; 32])).replace(':', "/"), content)
    }

    fn to(n: u8) -> Value {
        json!({"digest": Digest([n; 32])})
    }

    fn config(architecture: &str) -> Value {
        json!({"os": "linux", "architecture": architecture, "rootfs": {"diff_ids": [Digest([9; 32])]}})
    }

    #[test]
    fn an_index_gives_all_platforms_that_the_archive_has() -> io::Result<()> {
        let attestation =
            json!({"digest": Digest([2; 32]), "annotations": {"vnd.docker.reference.type": "attestation"}});
        let named = json!({"digest": Digest([1; 32]), "annotations": {"io.containerd.image.name": "app:1"}});
        let signature = json!({"digest": Digest([8; 32]), "annotations": {"io.containerd.manifest.subject": "it"}});
        let files = [
            ("index.json".to_owned(), json!({"manifests": [named, signature]})),
            blob(8, json!({"config": to(10), "layers": [to(7)]})),
            blob(10, json!({})),
            blob(1, json!({"manifests": [to(3), to(4), to(77), attestation]})),
            blob(2, json!({"config": to(77)})),
            blob(3, json!({"config": to(5), "layers": [to(7)]})),
            blob(4, json!({"config": to(6), "layers": [to(7)]})),
            blob(5, config("amd64")),
            blob(6, config("arm64")),
            blob(7, json!("layer")),
        ];
        let [Archived { names, image }] = &read_archive(&archive(&files)[..], &BTreeSet::new())?[..] else {
            panic!("it has one image")
        };
        let platforms: Vec<&str> = image.platforms().iter().map(|it| it.architecture()).collect();
        assert_eq!((&names[0][..], &platforms[..], image.layer_count()), ("app:1", &["amd64", "arm64"][..], 1));
        Ok(())
    }

    #[test]
    fn a_layer_that_the_managers_have_is_not_stored() -> io::Result<()> {
        let (layer, digest) = (blob(9, json!("layer")), Digest([9; 32]));
        let manifest = json!([{"Config": "config", "Layers": [layer.0]}]);
        let files = [layer, ("manifest.json".to_owned(), manifest), ("config".to_owned(), config("amd64"))];
        for (held, bytes) in [(BTreeSet::new(), 7), ([digest].into(), 0)] {
            let read = read_archive(&archive(&files)[..], &held)?;
            assert_eq!(fs::metadata(&read[0].image.layers[&digest])?.len(), bytes);
        }
        Ok(())
    }

    #[test]
    fn a_manifest_cannot_name_a_file_of_this_machine() {
        for layer in ["/etc/passwd", "../../../../../../etc/passwd", "missing"] {
            let manifest = json!([{"Config": "config", "Layers": [layer]}]);
            let files = [("manifest.json".to_owned(), manifest), ("config".to_owned(), config("amd64"))];
            let error = read_archive(&archive(&files)[..], &BTreeSet::new()).expect_err(layer).to_string();
            assert!(error.contains("does not contain it"), "{error}");
        }
    }
}
