//! Reads an archive of images: that of `docker save`, or an OCI layout. Unlike a host, it takes all platforms.

use serde::{Deserialize, de::DeserializeOwned};
use shoal_archive::{Kind, Owners, decompress, extract_chosen};
use shoal_common::upload::{CONFIG_MAX_BYTES, Digest};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, BufReader, Read},
    path::{Path, PathBuf},
    sync::Arc,
};
use tempfile::TempDir;

use super::image::LocalImage;

/// How deep indexes may be nested, and how many manifests they may name in all.
const INDEX_DEPTH: usize = 3;
const MAX_MANIFESTS: usize = 1000;

#[derive(Debug)]
pub struct Archived {
    pub names: Vec<String>,
    pub image: LocalImage,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerManifest {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Option<Vec<String>>,
}

/// An OCI index has `manifests`, and a manifest has the other fields.
#[derive(Deserialize)]
struct Document {
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: Digest,
    annotations: Option<BTreeMap<String, String>>,
}

impl Descriptor {
    fn path(&self) -> String {
        format!("blobs/{}", self.digest.to_string().replace(':', "/"))
    }

    fn annotation(&self, key: &str) -> Option<&String> {
        self.annotations.as_ref()?.get(key)
    }

    /// The OCI annotation may hold only a tag.
    fn name(&self) -> Option<&String> {
        let of_oci = || self.annotation("org.opencontainers.image.ref.name").filter(|name| name.contains([':', '/']));
        self.annotation("io.containerd.image.name").or_else(of_oci)
    }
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
    let dir = Unpacked(Arc::new(tempfile::tempdir()?));
    extract_chosen(BufReader::new(decompress(archive)?), dir.0.path(), Owners::ThisUser, |entry| match &entry.kind {
        Kind::File(content) if content.is_sparse() => {
            Err(io::Error::other(format!("{:?} is a sparse file", entry.path)))
        }
        _ => Ok(!is_held(&entry.path)),
    })?;
    // Docker writes both files, and only its index has more than one platform.
    let mut found = if dir.file("index.json").is_ok() { dir.of_index()? } else { Vec::new() };
    if found.is_empty() && dir.file("manifest.json").is_ok() {
        for DockerManifest { config, repo_tags, layers } in dir.json::<Vec<DockerManifest>>("manifest.json")? {
            found.push(Archived {
                names: repo_tags.unwrap_or_default(),
                image: dir.image(&config, layers.unwrap_or_default())?,
            });
        }
    }
    if found.is_empty() {
        return Err(io::Error::other("neither a manifest.json nor an index.json in it names a whole image"));
    }
    Ok(found)
}

struct Unpacked(Arc<TempDir>);

impl Unpacked {
    fn of_index(&self) -> io::Result<Vec<Archived>> {
        let (mut found, mut left) = (Vec::<Archived>::new(), MAX_MANIFESTS);
        for entry in self.json::<Document>("index.json")?.manifests.unwrap_or_default() {
            let (names, mut image) = (Vec::from_iter(entry.name().cloned()), LocalImage::default());
            self.add(&entry, INDEX_DEPTH, &mut left, &mut image)?;
            match found.iter_mut().find(|other| other.names == names) {
                _ if image.configs.is_empty() => {}
                Some(other) => other.image.merge(image),
                None => found.push(Archived { names, image }),
            }
        }
        Ok(found)
    }

    /// Leaves out attestations, and the platforms that an index names and the archive lacks.
    fn add(&self, entry: &Descriptor, depth: usize, left: &mut usize, image: &mut LocalImage) -> io::Result<()> {
        *left = left
            .checked_sub(1)
            .ok_or_else(|| io::Error::other(format!("it has more than {MAX_MANIFESTS} manifests")))?;
        if entry.annotation("vnd.docker.reference.type").is_some() || self.file(&entry.path()).is_err() {
            return Ok(());
        }
        let Document { manifests, config, layers } = self.json(&entry.path())?;
        for inner in manifests.unwrap_or_default() {
            let depth = depth.checked_sub(1).ok_or_else(|| io::Error::other("its indexes are nested too deep"))?;
            self.add(&inner, depth, left, image)?;
        }
        if let Some(config) = config {
            image.merge(self.image(&config.path(), layers.iter().flatten().map(Descriptor::path).collect())?);
        }
        Ok(())
    }

    fn image(&self, config: &str, layers: Vec<String>) -> io::Result<LocalImage> {
        let layers = layers.iter().map(|layer| self.file(layer)).collect::<Result<_, _>>()?;
        LocalImage::new(self.bytes(config)?, layers, Arc::clone(&self.0))
    }

    fn json<T: DeserializeOwned>(&self, name: &str) -> io::Result<T> {
        serde_json::from_slice(&self.bytes(name)?)
            .map_err(|error| io::Error::other(format!("its {name} is damaged: {error}")))
    }

    fn bytes(&self, name: &str) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        if File::open(self.file(name)?)?.take(CONFIG_MAX_BYTES as u64 + 1).read_to_end(&mut bytes)? > CONFIG_MAX_BYTES {
            return Err(io::Error::other(format!("its {name} is larger than the limit of {CONFIG_MAX_BYTES} bytes")));
        }
        Ok(bytes)
    }

    /// A link may lead to another file of the archive, but to no other file of this machine.
    fn file(&self, name: &str) -> io::Result<PathBuf> {
        let root = fs::canonicalize(self.0.path())?;
        let real = fs::canonicalize(root.join(name)).ok().filter(|real| real.starts_with(&root) && real.is_file());
        real.ok_or_else(|| io::Error::other(format!("it refers to the file {name:?}, but does not contain it")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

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
        (Descriptor { digest: Digest([n; 32]), annotations: None }.path(), content)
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
        let files = [
            ("index.json".to_owned(), json!({"manifests": [named]})),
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
