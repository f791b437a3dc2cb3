//! Finds the images in an unpacked archive. It is an OCI layout with an `index.json`, or has the `manifest.json` of `docker save`,
//! or both.

use serde::{
    Deserialize, Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, ErrorKind, Read as _},
    path::{Path, PathBuf},
};

use crate::invalid;

/// The limit of an index, a manifest or a configuration.
const JSON_MAX_BYTES: u64 = 8 << 20;
/// How deep indexes may be nested, and how many entries they may have in all.
const INDEX_DEPTH: usize = 3;
const ENTRIES_MAX: usize = 10_000;

const NAMES: [&str; 2] = ["io.containerd.image.name", "org.opencontainers.image.ref.name"];

/// An image for one platform. All its files are in the archive.
#[derive(Debug, Clone)]
pub struct Image {
    /// The name in an OCI layout may be only a tag.
    pub names: Vec<String>,
    /// What an index says, if the image is one of several among which the reader may choose.
    pub platform: Option<Platform>,
    pub config: PathBuf,
    pub layers: Vec<PathBuf>,
    /// The files that an index names by their digests, each with its digest. They have not been checked.
    pub blobs: Vec<(String, PathBuf)>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Platform {
    pub os: String,
    pub architecture: String,
    pub variant: Option<String>,
}

/// An entry of `manifest.json`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DockerManifest {
    pub config: String,
    pub repo_tags: Option<Vec<String>>,
    pub layers: Option<Vec<String>>,
}

/// An index has `manifests`, and a manifest has the other fields.
#[derive(Deserialize)]
struct Document {
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    digest: String,
    media_type: Option<String>,
    platform: Option<Platform>,
    annotations: Option<BTreeMap<String, String>>,
}

impl Descriptor {
    /// OCI's types of layers have `.tar` in their names, and Docker's have `.rootfs.`.
    fn is_file_system(&self) -> bool {
        self.media_type.as_ref().is_none_or(|kind| kind.contains(".tar") || kind.contains(".rootfs."))
    }
}

/// Only the configuration of an image has this field.
#[derive(Deserialize)]
struct Config {
    rootfs: Option<IgnoredAny>,
}

/// The images of the archive in the directory `root`. There is at least one.
pub fn list(root: &Path) -> io::Result<Vec<Image>> {
    let archive = Unpacked(fs::canonicalize(root)?);
    let has = |name| archive.file(name).is_ok();
    let images = match (has("manifest.json"), has("index.json")) {
        // Only the index has further platforms, but some versions of Docker write one whose files are not there.
        (true, _) => with_other_platforms(archive.of_manifest()?, archive.of_index().unwrap_or_default().whole),
        (false, true) => archive.of_index()?.checked()?,
        (false, false) => {
            let why = "there is neither a manifest.json nor an index.json in it";
            return Err(invalid(format!("{why}; 'shoal image import' reads a root file system")));
        }
    };
    if images.is_empty() { Err(invalid("it has no image")) } else { Ok(images) }
}

/// Reads an index, a manifest or a configuration.
pub fn read_json_bytes(file: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if File::open(file)?.take(JSON_MAX_BYTES + 1).read_to_end(&mut bytes)? as u64 > JSON_MAX_BYTES {
        return Err(invalid(format!("its {:?} is larger than the limit of {JSON_MAX_BYTES} bytes", name_of(file))));
    }
    Ok(bytes)
}

fn json<T: DeserializeOwned>(file: &Path) -> io::Result<T> {
    serde_json::from_slice(&read_json_bytes(file)?)
        .map_err(|error| invalid(format!("its {:?} is damaged: {error}", name_of(file))))
}

fn name_of(file: &Path) -> &Path {
    file.file_name().map_or(file, Path::new)
}

/// `manifest.json` has one platform of each image, and its spelling of a name counts.
fn with_other_platforms(mut all: Vec<Image>, indexed: Vec<Image>) -> Vec<Image> {
    let listed = all.clone();
    let is_listed = |name: &String| {
        let mut names = listed.iter().flat_map(|it| &it.names);
        !name.contains([':', '/']) || names.any(|it| name == it || name.ends_with(&format!("/{it}")))
    };
    for image in &indexed {
        let mut siblings = indexed.iter().filter(|it| it.names == image.names);
        let main = siblings.find_map(|sibling| listed.iter().find(|it| it.config == sibling.config));
        let names = match image.names.iter().all(is_listed) {
            true if image.platform.is_none() || listed.iter().any(|it| it.config == image.config) => continue,
            true => &main.unwrap_or(image).names,
            false => &image.names,
        };
        if !all.iter().any(|it| it.names == *names && it.config == image.config) {
            all.push(Image { names: names.clone(), ..image.clone() });
        }
    }
    all
}

/// The result of a walk through an index.
#[derive(Default)]
struct Indexed {
    whole: Vec<Image>,
    /// The names of the platforms that lack a file, each with the error.
    lacking: Vec<(Vec<String>, io::Error)>,
    entries: usize,
}

impl Indexed {
    /// An archive may lack some platforms of an image, but not all.
    fn checked(self) -> io::Result<Vec<Image>> {
        let is_there = |names: &Vec<String>| self.whole.iter().any(|it| names.is_empty() || it.names == *names);
        self.lacking.into_iter().find(|(names, _)| !is_there(names)).map_or(Ok(self.whole), |(_, error)| Err(error))
    }
}

/// The directory of an archive. Its path has no symbolic links.
struct Unpacked(PathBuf);

impl Unpacked {
    fn of_manifest(&self) -> io::Result<Vec<Image>> {
        let image = |DockerManifest { config, repo_tags, layers }| {
            Ok(Image {
                names: repo_tags.unwrap_or_default(),
                platform: None,
                config: self.file(&config)?,
                layers: layers.iter().flatten().map(|layer| self.file(layer)).collect::<io::Result<_>>()?,
                blobs: Vec::new(),
            })
        };
        json::<Vec<DockerManifest>>(&self.file("manifest.json")?)?.into_iter().map(image).collect()
    }

    fn of_index(&self) -> io::Result<Indexed> {
        let mut found = Indexed::default();
        self.walk(json::<Document>(&self.file("index.json")?)?.manifests.unwrap_or_default(), &[], &[], &mut found)?;
        Ok(found)
    }

    /// `above` are the indexes that have led to these entries, and `names` what they are called there.
    fn walk(
        &self,
        entries: Vec<Descriptor>,
        names: &[String],
        above: &[(String, PathBuf)],
        found: &mut Indexed,
    ) -> io::Result<()> {
        if above.len() > INDEX_DEPTH {
            return Err(invalid("its indexes are nested too deep"));
        }
        for entry in entries {
            found.entries += 1;
            if found.entries > ENTRIES_MAX {
                return Err(invalid(format!("its indexes have more than {ENTRIES_MAX} entries")));
            }
            let annotation = |key: &str| entry.annotations.as_ref()?.get(key);
            if entry.platform.as_ref().is_some_and(|it| it.os == "unknown") {
                continue;
            }
            let own = NAMES.into_iter().find_map(annotation).filter(|_| names.is_empty());
            let names = own.map_or_else(|| names.to_vec(), |name| vec![name.clone()]);
            let is_a_platform = entry.platform.is_some() || !above.is_empty();
            match self.add(&entry, &names, above, found) {
                Err(error) if error.kind() == ErrorKind::NotFound && is_a_platform => {
                    found.lacking.push((names, error))
                }
                added => added?,
            }
        }
        Ok(())
    }

    fn add(
        &self,
        entry: &Descriptor,
        names: &[String],
        above: &[(String, PathBuf)],
        found: &mut Indexed,
    ) -> io::Result<()> {
        let own = self.blob(entry)?;
        let Document { manifests, config, layers } = json(&own.1)?;
        let way = [above, &[own]].concat();
        if let Some(entries) = manifests {
            return self.walk(entries, names, &way, found);
        }
        // A signature or an attestation may have the configuration of an image, and JSON as its layer.
        let has_files = layers.iter().flatten().all(Descriptor::is_file_system);
        let Some(descriptor) = config.filter(|_| has_files) else { return Ok(()) };
        let config = self.blob(&descriptor)?;
        let is_an_image = match json::<Config>(&config.1) {
            // An artifact may have anything there.
            Err(_) if descriptor.media_type.is_some_and(|kind| !kind.contains(".image.")) => false,
            read => read?.rootfs.is_some(),
        };
        if is_an_image {
            let layers: Vec<_> = layers.iter().flatten().map(|it| self.blob(it)).collect::<io::Result<_>>()?;
            found.whole.push(Image {
                names: names.to_vec(),
                platform: entry.platform.clone(),
                config: config.1.clone(),
                layers: layers.iter().map(|(_, file)| file.clone()).collect(),
                blobs: [way, vec![config], layers].concat(),
            });
        }
        Ok(())
    }

    fn blob(&self, descriptor: &Descriptor) -> io::Result<(String, PathBuf)> {
        let digest = &descriptor.digest;
        Ok((digest.clone(), self.file(&format!("blobs/{}", digest.replacen(':', "/", 1)))?))
    }

    /// A link may lead to another file of the archive, but to no other file of this machine.
    fn file(&self, name: &str) -> io::Result<PathBuf> {
        let real = fs::canonicalize(self.0.join(name)).ok().filter(|real| real.starts_with(&self.0) && real.is_file());
        let missing = || format!("it refers to the file {name:?}, but does not contain it");
        real.ok_or_else(|| io::Error::new(ErrorKind::NotFound, missing()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    const GZIPPED: &str = "application/vnd.oci.image.layer.v1.tar+gzip";

    fn to(blob: &str) -> Value {
        json!({"digest": format!("sha256:{blob}")})
    }

    fn with(blob: &str, key: &str, value: Value) -> Value {
        json!({"digest": format!("sha256:{blob}"), key: value})
    }

    fn named(blob: &str, name: &str) -> Value {
        with(blob, "annotations", json!({"io.containerd.image.name": name}))
    }

    /// The names and the configuration of each image.
    fn listed(index: &[Value], manifest: Option<Value>) -> Result<Vec<String>, String> {
        let on = |blob, architecture| with(blob, "platform", json!({"os": "linux", "architecture": architecture}));
        let attestation = with("signed", "annotations", json!({"vnd.docker.reference.type": "attestation-manifest"}));
        let platforms = [on("amd", "amd64"), on("arm", "arm64"), on("gone", "s390x"), on("half", "386"), attestation];
        let blobs = [
            ("all", json!({"manifests": platforms})),
            ("amd", json!({"config": to("of-amd"), "layers": [with("layer", "mediaType", json!(GZIPPED))]})),
            ("arm", json!({"config": to("of-arm"), "layers": [to("layer")]})),
            ("half", json!({"config": to("of-arm"), "layers": [to("gone")]})),
            (
                "signed",
                json!({"config": to("of-amd"), "layers": [with("layer", "mediaType", json!("application/json"))]}),
            ),
            ("artifact", json!({"config": to("empty"), "layers": [to("gone")]})),
            ("damaged", json!({"config": to("layer")})),
            ("loop", json!({"manifests": [to("loop")]})),
            ("of-amd", json!({"rootfs": {}})),
            ("of-arm", json!({"rootfs": {}})),
            ("empty", json!({})),
            ("layer", json!("files")),
        ];
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("blobs/sha256")).unwrap();
        let blobs = blobs.map(|(name, content)| (format!("blobs/sha256/{name}"), content));
        let lists = [("index.json".into(), json!({"manifests": index}))];
        for (name, content) in blobs.into_iter().chain(lists).chain(manifest.map(|it| ("manifest.json".into(), it))) {
            fs::write(dir.path().join(name), content.to_string()).unwrap();
        }
        let line = |it: Image| format!("{} {}", it.names.join(","), name_of(&it.config).display());
        Ok(list(dir.path()).map_err(|error| error.to_string())?.into_iter().map(line).collect())
    }

    #[test]
    fn only_whole_manifests_with_an_images_configuration_count() {
        let signature = to("signed");
        let index = [named("all", "example/app:1"), signature.clone(), to("artifact")];
        assert_eq!(listed(&index, None).unwrap(), ["example/app:1 of-amd", "example/app:1 of-arm"]);
        let manifest = json!([{"Config": "blobs/sha256/of-amd", "RepoTags": ["app:1", "app:2"], "Layers": null}]);
        assert_eq!(listed(&index, Some(manifest.clone())).unwrap(), ["app:1,app:2 of-amd", "app:1,app:2 of-arm"]);
        let both = [named("all", "example/app:1"), named("all", "example/app:2"), named("amd", "other:1")];
        let wanted = ["app:1,app:2 of-amd", "app:1,app:2 of-arm", "other:1 of-amd"];
        assert_eq!(listed(&both, Some(manifest.clone())).unwrap(), wanted);
        assert_eq!(listed(&[to("loop")], Some(manifest)).unwrap(), ["app:1,app:2 of-amd"]);

        for (index, why) in [
            (vec![signature, to("artifact")], "it has no image"),
            (vec![named("amd", "a"), named("half", "b")], "does not contain it"),
            (vec![to("../../../../../../../../etc/passwd")], "does not contain it"),
            (vec![to("amd"), to("half")], "does not contain it"),
            (vec![to("amd"), to("damaged")], "is damaged"),
            (vec![to("loop")], "nested too deep"),
        ] {
            assert!(listed(&index, None).is_err_and(|error| error.contains(why)), "{index:?}");
        }
    }
}
