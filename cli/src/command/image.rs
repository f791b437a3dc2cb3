//! `image …`. Archives are streamed in chunks, from a file or from stdin, and never held in memory as a whole.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use shoal_client::{Client, request_id};
use shoal_common::{
    Reference,
    user::{Grant, Right},
};
use shoal_docker::{
    filters::Filters,
    image::{Named, Row, digits, rows},
};
use shoal_flags::args::image::{Image, Import, Load, Ls, Rm};
use shoal_proto::pb;
use shoal_rt::{
    chunks::{CHUNK_BYTES, upload},
    clock::now,
};
use std::{
    fs::File,
    io::{self, Write as _},
    os::unix::fs::FileExt as _,
    path::Path,
    sync::Arc,
};
use tokio::task::spawn_blocking;

use super::{
    archive, inspect_each,
    nodes::{Target, on_each, targets},
    prune, show, upload as uploads,
};
use crate::{
    failure::{Exit, Failure},
    out,
    progress::pull::{PullDisplay, pull},
};

/// What `image ls` shows in the place of a node for an upload.
const UPLOADED: &str = "(uploaded)";

pub(super) async fn run(client: &Client, verb: &Image) -> Result<(), Failure> {
    match verb {
        Image::Pull(p) => {
            let image = pull(
                client,
                &p.reference,
                p.platform.as_ref(),
                if p.quiet { PullDisplay::Nothing } else { PullDisplay::InPlace },
            )
            .await?
            .image
            .unwrap_or_default();
            if p.quiet { out::line(image.id) } else { out::line(format!("{} is {}", p.reference, image.id)) }
        }
        Image::Load(l) => load(client, l).await,
        Image::Import(i) => import(client, i).await,
        Image::Upload(a) => uploads::run(client, a).await,
        Image::Ls(a) => ls(client, a).await,
        Image::Inspect(a) => {
            inspect_each(a.format.format.as_ref(), &a.images, |name| async move {
                let (image, settings) = shoal_client::images::one(client, &name).await?;
                Ok(vec![shoal_docker::image::inspected(&image, settings)])
            })
            .await
        }
        Image::Tag(a) => {
            let request = pb::TagImageRequest { image: a.image.clone(), name: a.name.clone() };
            let tag = async |target: &Target| Ok(client.disk(target.id).tag_image(request.clone()).await?);
            on_each(&targets(client, &a.nodes).await?, tag, |_, _| Ok(())).await
        }
        Image::Save(a) => {
            let chunks = async {
                let chunks = client.disk(None).save_images(pb::SaveImagesRequest { images: a.images.clone() }).await?;
                Ok(chunks.into_inner().map_ok(|chunk| chunk.data).map_err(Failure::from))
            };
            archive::write(a.output.as_deref(), chunks).await
        }
        Image::Rm(a) => rm(client, a).await,
        Image::Prune(a) => prune::images(client, a).await,
    }
}

async fn load(client: &Client, l: &Load) -> Result<(), Failure> {
    let targets = targets(client, &l.nodes).await?;
    let given = l.input.as_deref().unwrap_or(Path::new("-"));
    // Each host reads the archive at its own pace, and a pipe can be read only once.
    let is_pipe = given == Path::new("-") || given.metadata().is_ok_and(|file| !file.is_file());
    let copy = if targets.len() > 1 && is_pipe { Some(copied(given).await?) } else { None };
    if targets.len() > 1 && copy.is_none() {
        // If the file cannot be opened, this reports it once, and not for each host.
        drop(archive::read(given).await?);
    }
    let load = async |target: &Target| {
        let chunks = match &copy {
            Some(copy) => from_the_start(Arc::clone(copy)),
            None => archive::read(given).await?,
        };
        match target.id {
            None => upload(chunks, |all| async move { client.local().load_image(all.map(message)).await }).await,
            id => upload(chunks, |all| async move { client.disk(id).load_image(all.map(message)).await }).await,
        }
    };
    let show = |target: &Target, reply: pb::ListImagesReply| {
        for image in reply.images {
            if l.quiet {
                out::line(target.says(image.id))?;
            } else if image.references.is_empty() {
                out::line(target.says(format_args!("Loaded image: {}", image.id)))?;
            } else {
                image.references.iter().try_for_each(|r| out::line(target.says(format_args!("Loaded image: {r}"))))?;
            }
        }
        Ok(())
    };
    on_each(&targets, load, show).await
}

/// Copies an archive into an unnamed temporary file, which disappears when this process ends.
async fn copied(from: &Path) -> Result<Arc<File>, Failure> {
    let cannot = |e: io::Error| {
        let dir = std::env::temp_dir();
        Failure::new(Exit::General, format!("cannot copy the archive to {}: {e}; use --input FILE", dir.display()))
    };
    let (mut chunks, mut copy) = (archive::read(from).await?, tempfile::tempfile().map_err(cannot)?);
    while let Some(chunk) = chunks.try_next().await? {
        copy.write_all(&chunk).map_err(cannot)?;
    }
    Ok(Arc::new(copy))
}

/// Reads the file from its start with a private offset, so that several readers can share the file.
fn from_the_start(file: Arc<File>) -> archive::Chunks {
    let chunks = stream::try_unfold((file, 0), |(file, at)| async move {
        let read = move || {
            let mut chunk = vec![0; CHUNK_BYTES];
            let length = file.read_at(&mut chunk, at)?;
            chunk.truncate(length);
            io::Result::Ok((length > 0).then(|| (chunk, (file, at + length as u64))))
        };
        spawn_blocking(read).await?
    });
    chunks.map_err(Failure::from).boxed()
}

fn message(data: Vec<u8>) -> pb::ImageChunk {
    pb::ImageChunk { import: None, data }
}

fn is_called(image: &pb::Image, text: &str) -> bool {
    let has_name = |name: Reference| image.references.contains(&name.to_string());
    text.parse().is_ok_and(has_name) || Named::all(vec![image.clone()]).iter().any(|image| image.has_id(text))
}

async fn rm(client: &Client, a: &Rm) -> Result<(), Failure> {
    let names_nodes = a.nodes.all_nodes || !a.nodes.node.is_empty();
    // A user who may remove images need not have a grant to list uploads.
    let uploaded = if names_nodes { Vec::new() } else { uploads::listed(client).await.unwrap_or_default() };
    let remove = async |target: &Target| {
        let mut results = Vec::new();
        for reference in &a.images {
            if !a.force
                && let Some(names) = shared_id(client, target, reference).await?
            {
                let why = format!("image {reference} has the names {names}: remove one of them, or all with --force");
                results.push(Err(Failure::new(Exit::Conflict, why)));
                continue;
            }
            // Without nodes, the command is about the cluster too. This host's copy then stays if it is in use.
            let is_upload = uploaded.iter().any(|image| is_called(image, reference));
            if is_upload {
                let request = pb::RemoveUploadRequest { image: reference.clone(), request_id: request_id() };
                if let Err(status) = client.uploads().remove_upload(request).await {
                    results.push(Err(Failure::from(status)));
                    continue;
                }
                // A call that is bound to be refused would leave a refusal in the audit log.
                if !may_remove_copies(client).await {
                    results.push(Ok(reference));
                    continue;
                }
            }
            let request = pb::RemoveImageRequest { reference: reference.clone() };
            let answer = match target.id {
                None => client.local().remove_image(request).await,
                id => client.disk(id).remove_image(request).await,
            };
            results.push(match answer {
                Err(_) if is_upload => Ok(reference),
                Err(status) if !(a.force && status.code() == tonic::Code::NotFound) => Err(Failure::from(status)),
                Ok(_) | Err(_) => Ok(reference),
            });
        }
        Ok(results)
    };
    let show = |target: &Target, results: Vec<Result<&String, Failure>>| {
        results.iter().flatten().try_for_each(|reference| out::line(target.says(reference)))?;
        target.report_all(results.into_iter().filter_map(Result::err))
    };
    on_each(&targets(client, &a.nodes).await?, remove, show).await
}

/// Whether the caller may remove the images of hosts. If that is unknown, it is worth a try.
async fn may_remove_copies(client: &Client) -> bool {
    let Ok(caller) = client.users().get_caller(pb::GetCallerRequest {}).await else { return true };
    let mut grants = caller.get_ref().grants.iter().flat_map(|grant| grant.parse::<Grant>());
    grants.any(|grant| grant.right.includes(Right::Images))
}

/// If `reference` is the id of an image that has names in several repositories, returns those names.
async fn shared_id(client: &Client, target: &Target, reference: &str) -> Result<Option<String>, Failure> {
    // A listing is slow, because it measures all layers. It is skipped if `reference` cannot be an id.
    if digits(reference).is_none() {
        return Ok(None);
    }
    let all = Named::all(listed(client, target).await?);
    let image = all.iter().find(|image| image.has_id(reference) && image.is_in_several_repositories());
    Ok(image.map(|image| image.references.join(", ")))
}

async fn import(client: &Client, i: &Import) -> Result<(), Failure> {
    let options = pb::ImportOptions { reference: i.reference.clone(), changes: i.change.clone() };
    let (first, mut local) = (pb::ImageChunk { import: Some(options), data: Vec::new() }, client.local());
    let chunks = archive::read(&i.file).await?;
    let reply = upload(chunks, |rest| local.import_image(stream::iter([first]).chain(rest.map(message)))).await?;
    out::line(reply.image.unwrap_or_default().id)
}

async fn listed(client: &Client, target: &Target) -> Result<Vec<pb::Image>, Failure> {
    let all = match target.id {
        None => client.local().list_images(pb::ListImagesRequest {}).await?,
        id => client.disk(id).list_images(pb::ListImagesRequest {}).await?,
    };
    Ok(all.into_inner().images)
}

async fn ls(client: &Client, a: &Ls) -> Result<(), Failure> {
    let (listing, nodes, targets) = (&a.rows.listing, &a.nodes, targets(client, &a.nodes).await?);
    let pattern = a.reference.iter().map(|pattern| ("reference".to_owned(), pattern.clone()));
    let filters: Filters = a.rows.filter.iter().map(Into::into).chain(pattern).collect();
    let list = async |target: &Target| {
        let all = listed(client, target).await?;
        match a.rows.filter.is_empty() && a.reference.is_none() {
            true => Ok(all),
            false => filtered(client, target.id, all, &filters).await,
        }
    };
    let mut hosts = Vec::new();
    let keep = |target: &Target, images| {
        hosts.push((target.name.clone(), images));
        Ok(())
    };
    let listed = on_each(&targets, list, keep).await;
    if hosts.is_empty() {
        return listed;
    }
    let mut uploaded = if nodes.node.is_empty() { uploads::listed(client).await? } else { Vec::new() };
    let mut passed = Vec::from_iter(Named::all(uploaded.clone()).into_iter().map(|it| (it, Default::default())));
    filters.images(&mut passed)?;
    uploaded.retain(|image| passed.iter().any(|(fits, _)| fits.id == image.id));
    let has_uploads = !uploaded.is_empty();
    hosts.push((UPLOADED.to_owned(), uploaded));
    let images = hosts.iter().flat_map(|(node, images): &(_, Vec<pb::Image>)| images.iter().map(move |i| (node, i)));
    if listing.quiet {
        // An upload has the id of the host's copy, and `image rm` removes both.
        let is_twice =
            |node: &str, id: &str| node == UPLOADED && images.clone().any(|(on, it)| on != UPLOADED && it.id == id);
        let mut once = images.clone().filter(|(node, image)| !is_twice(node, &image.id));
        return once.try_for_each(|(_, image)| out::line(&image.id)).and(listed);
    }
    let now = now().0;
    let named = images.flat_map(|(node, i)| rows(i, listing.no_trunc, now).into_iter().map(move |row| (node, row)));
    let rows: Vec<Row> = named.map(|(node, row)| Row { node: node.clone(), ..row }).collect();
    let header = ["REPOSITORY", "TAG", "IMAGE ID", "CREATED", "SIZE", "NODE"];
    let columns = header.len() - usize::from(!nodes.all_nodes && nodes.node.is_empty() && !has_uploads);
    show::rows(listing.format.as_ref(), "IMAGE ID", &rows, || {
        let cells = rows.iter().map(|i| [&i.repository, &i.tag, &i.id, &i.created_since, &i.size, &i.node]);
        out::table(&header[..columns], cells.map(|row| row.into_iter().take(columns).cloned().collect()).collect())
    })
    .and(listed)
}

/// Keeps the images that pass the filters. `all` has one entry for each name of an image.
async fn filtered(
    client: &Client,
    node: Option<u64>,
    all: Vec<pb::Image>,
    filters: &Filters,
) -> Result<Vec<pb::Image>, Failure> {
    let mut found = Vec::new();
    for image in &all {
        // A user may see a name that an admin has given to another team's upload, and still has no right to its id.
        let reference = image.references.first().unwrap_or(&image.id).clone();
        let settings = client.containers(node).inspect_image(pb::InspectImageRequest { reference }).await?;
        found.extend(Named::all(vec![image.clone()]).into_iter().zip([settings.into_inner()]));
    }
    filters.images(&mut found)?;
    Ok(all.into_iter().filter(|image| found.iter().any(|(fits, _)| fits.references == image.references)).collect())
}
