//! The images of this host.

use axum::{body::Body, http::StatusCode, response::Response};
use futures::{StreamExt as _, stream};
use shoal_client::images;
use shoal_common::Invalid;
use shoal_docker::{
    filters::Filters,
    host::reply::{ImageRemoval, Progress},
    image::{History, Image, Summary, for_api, history, repository, summary},
};
use shoal_proto::pb;

use super::{
    JSON, json_line,
    life::refuse,
    transfer::{download, upload},
};
use crate::http::{
    self,
    docker::{Answer, Engine, query::Query, refusal::Refusal},
};

impl Engine {
    pub(super) async fn images(&self, query: &Query) -> Answer<Vec<Summary>> {
        let filters = Filters::parse(query.text("filters"))?;
        let mut found = images::all(&self.client).await?;
        filters.images(&mut found)?;
        Ok(found.iter().map(|(image, settings)| summary(image, settings)).collect())
    }

    pub(super) async fn image(&self, name: &str) -> Answer<Image> {
        let (found, settings) = images::one(&self.client, name).await.map_err(about(name))?;
        Ok(for_api(&found, settings))
    }

    pub(super) async fn image_history(&self, name: &str) -> Answer<[History; 1]> {
        let (found, settings) = images::one(&self.client, name).await.map_err(about(name))?;
        Ok([history(&found, &settings)])
    }

    pub(super) async fn tag(&self, name: &str, query: &Query) -> Answer<()> {
        let request = pb::TagImageRequest { image: name.to_owned(), name: reference(query, "repo")? };
        self.client.disk(None).tag_image(request).await.map(drop).map_err(about(name))
    }

    pub(super) async fn remove_image(&self, name: &str, query: &Query) -> Answer<Vec<ImageRemoval>> {
        let (before, _) = images::one(&self.client, name).await.map_err(about(name))?;
        if before.has_id(name) && before.is_in_several_repositories() && !query.is_set("force") {
            let names = before.references.join(", ");
            let message = format!("image {name} has the names {names}: remove one of them, or all with force");
            return Err(Refusal::new(StatusCode::CONFLICT, message));
        }
        let request = pb::RemoveImageRequest { reference: name.to_owned() };
        self.client.disk(None).remove_image(request).await.map_err(about(name))?;
        let left = images::one(&self.client, &before.id).await.map(|(image, _)| image.references).unwrap_or_default();
        let untagged = before.references.into_iter().filter(|name| !left.contains(name)).map(ImageRemoval::Untagged);
        Ok(untagged.chain(left.is_empty().then_some(ImageRemoval::Deleted(before.id))).collect())
    }

    pub(super) async fn save(&self, images: Vec<String>) -> Answer<Response> {
        if images.is_empty() {
            return Err(Invalid::new("names", "", "at least one image").into());
        }
        let mut chunks = self.client.disk(None).save_images(pb::SaveImagesRequest { images }).await?.into_inner();
        // A missing image is reported in place of the first chunk.
        Ok(download(chunks.message().await?.unwrap_or_default().data, chunks))
    }

    pub(super) async fn load(&self, query: &Query, body: Body) -> Answer<Response> {
        refuse(query, "platform")?;
        let mut host = self.client.disk(None);
        let loaded = upload(body, |chunks| host.load_image(chunks.map(chunk))).await?;
        let names = loaded.images.into_iter().flat_map(|image| image.references);
        let lines = names.map(|name| json_line(&Progress::Stream { stream: format!("Loaded image: {name}\n") }));
        Ok(http::streamed(JSON, stream::iter(lines)))
    }

    pub(super) async fn import(&self, query: &Query, body: Body) -> Answer<Response> {
        ["message", "platform"].into_iter().try_for_each(|name| refuse(query, name))?;
        if query.text("fromSrc") != "-" {
            return Err(Invalid::new("fromSrc", query.text("fromSrc"), "-, with the archive as the body").into());
        }
        let changes = query.all("changes").flat_map(str::lines).map(str::to_owned).collect();
        let options = pb::ImportOptions { reference: reference(query, "repo")?, changes };
        let (first, mut host) = (pb::ImageChunk { import: Some(options), data: Vec::new() }, self.client.local());
        let imported = upload(body, |chunks| host.import_image(stream::iter([first]).chain(chunks.map(chunk)))).await?;
        let id = Progress::status(imported.image.unwrap_or_default().id);
        Ok(http::streamed(JSON, stream::iter([json_line(&id)])))
    }
}

/// Returns the image name in the parameter `key`. If the parameter `tag` is set, it replaces the name's tag or digest.
pub(super) fn reference(query: &Query, key: &str) -> Result<String, Invalid> {
    let (name, tag) = (query.text(key), query.text("tag"));
    let untagged = repository(name);
    match (name, tag) {
        ("", _) => Err(Invalid::new(key, "", "a name, because every image in Shoal has one")),
        (_, "") => Ok(name.to_owned()),
        (_, digest) if digest.contains(':') => Ok(format!("{untagged}@{digest}")),
        (_, _) => Ok(format!("{untagged}:{tag}")),
    }
}

fn chunk(data: Vec<u8>) -> pb::ImageChunk {
    pb::ImageChunk { import: None, data }
}

fn about(name: &str) -> impl Fn(tonic::Status) -> Refusal {
    move |status| Refusal::from(status).about("image", name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tag_of_the_query_replaces_that_of_the_name() {
        for (query, name) in [
            ("repo=app", Some("app")),
            ("repo=host:5000/app&tag=2", Some("host:5000/app:2")),
            ("repo=app:1&tag=2", Some("app:2")),
            ("repo=app:1&tag=sha256:ab", Some("app@sha256:ab")),
            ("tag=2", None),
        ] {
            let query = Query::of(&format!("/x?{query}").parse().unwrap());
            assert_eq!(reference(&query, "repo").ok().as_deref(), name);
        }
    }
}
