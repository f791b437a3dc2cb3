//! Requests about volumes.

use shoal_common::Invalid;
use shoal_json::Object;
use shoal_proto::pb;

use super::prune::flag;
use crate::filters::Filters;

/// This label marks an anonymous volume.
const ANONYMOUS: &str = "shoal.volume.anonymous";

/// The body of `POST /volumes/create`.
#[derive(Debug)]
pub struct Creation {
    pub request: pb::CreateVolumeRequest,
    /// The volume driver, if it is not `local`.
    pub plugin: Option<String>,
}

impl Creation {
    /// A volume without a name gets one that is derived from `random`.
    pub fn parse(body: &[u8], random: u128) -> Result<Self, Invalid> {
        let fields = Object::parse_optional(body)?;
        let mut request = pb::CreateVolumeRequest {
            name: fields.get("Name")?,
            options: fields.get("DriverOpts")?,
            labels: fields.get("Labels")?,
        };
        if request.name.is_empty() {
            request.name = format!("{random:032x}");
            request.labels.insert(ANONYMOUS.to_owned(), String::new());
        }
        let plugin = fields.text("Driver")?.filter(|driver| driver != "local");
        fields.refuse_unread().map(|()| Self { request, plugin })
    }
}

/// Keeps the volumes that pass the filters of a listing.
pub fn retain(volumes: &mut Vec<pb::HostVolume>, filters: &Filters) -> Result<(), Invalid> {
    let dangling = flag(filters.allow(&["dangling", "driver", "label", "name"])?, "dangling")?;
    volumes.retain(|volume| {
        dangling.is_none_or(|dangling| dangling == volume.users.is_empty())
            && filters.is("driver", &["local"])
            && filters.labels("label", &volume.labels)
            && filters.matches("name", &volume.name)
    });
    Ok(())
}
