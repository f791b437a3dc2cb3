//! `image upload`, and the uploads in `image ls`.

use shoal_client::{
    Client,
    uploads::{self, Archived, LocalImage, Target, Uploaded, read_archive},
};
use shoal_common::Reference;
use shoal_docker::text::size;
use shoal_flags::args::image::Upload;
use shoal_proto::pb;
use std::{collections::BTreeSet, fs::File, io, path::Path};

use super::builder::{Builder, blocking};
use crate::{failure::Failure, interrupt::unless_interrupted, out, progress::ByteNotes};

pub(super) async fn run(client: &Client, a: &Upload) -> Result<(), Failure> {
    a.name.as_deref().map(str::parse::<Reference>).transpose().map_err(|why| Failure::usage(why.to_string()))?;
    // An interrupted command deletes its copy of the layers.
    unless_interrupted(async {
        let images = match (&a.input, &a.name) {
            (Some(path), name) => named(archived(path).await?, name.as_ref())?,
            (None, Some(name)) => vec![(name.clone(), Builder::find(true).await?.export(name, BTreeSet::new()).await?)],
            (None, None) => Vec::new(),
        };
        for (name, image) in images {
            let done =
                send(client, &Target { name: name.clone(), ..Target::default() }, &name, &image, a.quiet).await?;
            out::line(if a.quiet { done.digest().to_owned() } else { format!("{name} is {}", done.digest()) })?;
        }
        Ok(())
    })
    .await
}

async fn archived(path: &Path) -> Result<Vec<Archived>, Failure> {
    let (shown, path) = (path.display().to_string(), path.to_owned());
    let read = move || match path == Path::new("-") {
        true => read_archive(io::stdin(), &BTreeSet::new()),
        false => read_archive(File::open(path)?, &BTreeSet::new()),
    };
    blocking(read).await.map_err(|why| Failure::usage(format!("cannot read an image from {shown}: {}", why.message)))
}

/// Gives each image of an archive its names, or the only image the user's name.
fn named(mut all: Vec<Archived>, name: Option<&String>) -> Result<Vec<(String, LocalImage)>, Failure> {
    let Some(name) = name else {
        if all.iter().any(|archived| archived.names.is_empty()) {
            return Err(Failure::usage("the archive does not name its image: give a name after the flags"));
        }
        // Podman and buildah put `localhost/` before the name of an image that they have built.
        let plain = |name: String| name.strip_prefix("localhost/").unwrap_or(&name).to_owned();
        let each = |Archived { names, image }| names.into_iter().map(move |name| (plain(name), image.clone()));
        return Ok(all.into_iter().flat_map(each).collect());
    };
    let is_it = |other: &String| other.parse::<Reference>().ok() == name.parse().ok();
    match all.iter().position(|archived| all.len() == 1 || archived.names.iter().any(is_it)) {
        Some(at) => Ok(vec![(name.clone(), all.swap_remove(at).image)]),
        None => Err(Failure::usage(format!("the archive has {} images, and none is named {name}", all.len()))),
    }
}

/// Uploads an image, and says what has travelled. `what` is its name in the notes.
pub(super) async fn send(
    client: &Client,
    target: &Target,
    what: &str,
    image: &LocalImage,
    is_quiet: bool,
) -> Result<Uploaded, Failure> {
    let mut notes = (!is_quiet).then(ByteNotes::new);
    let progress = |sent: uploads::Sent| notes.iter_mut().for_each(|notes| notes.note("sending", what, sent.bytes));
    let done = uploads::upload(client, target, image, progress).await?;
    if !is_quiet && done.sent.layers > 0 {
        let layers = if target.is_unnamed {
            String::new()
        } else {
            format!("{} of {} layers, ", done.sent.layers, image.layer_count())
        };
        out::note(format!("sent {what}: {layers}{}", size(done.sent.bytes)));
    }
    Ok(done)
}

/// The uploads that have names, as a host would list them. Their sizes are those of the compressed layers.
pub(super) async fn listed(client: &Client) -> Result<Vec<pb::Image>, Failure> {
    let image = |upload: pb::Upload| pb::Image {
        id: upload.reference.split_once('@').unwrap_or_default().1.to_owned(),
        size_bytes: upload.variants.iter().flat_map(|variant| &variant.layers).map(|layer| layer.bytes).sum(),
        references: upload.names,
        created_ms: upload.created_ms,
    };
    Ok(uploads::list(client, "").await?.into_iter().filter(|upload| !upload.names.is_empty()).map(image).collect())
}
