//! Converts the policies, orders and reports of snapshots.

use crate::pb::{self, report_order_request::Status, snapshot_order};
use shoal_common::{
    Invalid, LogIndex, Timestamp,
    data::{SlotName, VolumeInstanceId},
    service::SnapshotPolicy,
    snapshot::{Access, Listed, OrderStatus, Part, Snapshot, SnapshotAssignment, SnapshotOrder, TEXT_MAX_BYTES, Work},
    text,
};
use std::time::Duration;

use super::{
    field::{each, millis, parsed, required},
    volume::instances,
};

fn unless_empty(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

impl From<pb::SnapshotPolicy> for SnapshotPolicy {
    fn from(p: pb::SnapshotPolicy) -> Self {
        Self {
            every: p.every_ms.map(Duration::from_millis),
            keep: p.keep_ms.map(Duration::from_millis),
            before: unless_empty(p.before),
            recover_after: (p.recover_after_ms != 0).then(|| Duration::from_millis(p.recover_after_ms)),
        }
    }
}

impl From<SnapshotPolicy> for pb::SnapshotPolicy {
    fn from(p: SnapshotPolicy) -> Self {
        // A time below a millisecond must not become 0, which would turn its setting off.
        let millis = |time: Duration| millis(time).max(u64::from(!time.is_zero()));
        Self {
            every_ms: p.every.map(millis),
            keep_ms: p.keep.map(millis),
            before: p.before.unwrap_or_default(),
            recover_after_ms: p.recover_after.map_or(0, millis),
        }
    }
}

impl TryFrom<pb::RepositoryAccess> for Access {
    type Error = Invalid;
    fn try_from(a: pb::RepositoryAccess) -> Result<Self, Invalid> {
        Self::new(a.url, a.variables)
    }
}

impl From<&Access> for pb::RepositoryAccess {
    fn from(a: &Access) -> Self {
        Self { url: a.url().to_owned(), variables: a.variables().clone() }
    }
}

impl pb::Snapshot {
    pub fn new(slot: impl ToString, of: &Snapshot) -> Self {
        let (time_ms, pause_ms) = (of.time.0, millis(of.pause));
        Self { id: of.id.to_string(), slot: slot.to_string(), time_ms, pause_ms, volumes: Vec::new() }
    }
}

impl From<&Listed> for pb::Snapshot {
    fn from(listed: &Listed) -> Self {
        let volumes = listed.tags.iter().flat_map(|tags| &tags.volumes).map(|(name, it)| pb::SnapshotVolume {
            name: name.to_string(),
            history: it.history.to_string(),
            path: it.path.clone(),
        });
        Self { volumes: volumes.collect(), ..Self::new(&listed.host, &listed.snapshot) }
    }
}

impl TryFrom<pb::Snapshot> for Snapshot {
    type Error = Invalid;
    fn try_from(s: pb::Snapshot) -> Result<Self, Invalid> {
        Ok(Self { id: s.id.parse()?, time: Timestamp(s.time_ms), pause: Duration::from_millis(s.pause_ms) })
    }
}

impl TryFrom<snapshot_order::Part> for Part {
    type Error = Invalid;
    fn try_from(p: snapshot_order::Part) -> Result<Self, Invalid> {
        let pair = |(to, from): (&String, &String)| Ok((parsed("directories", to)?, parsed("directories", from)?));
        Ok(Self {
            service: parsed("service", &p.service)?,
            snapshot: required("snapshot", p.snapshot)?.try_into()?,
            directories: p.directories.iter().map(pair).collect::<Result<_, Invalid>>()?,
        })
    }
}

impl From<Part> for snapshot_order::Part {
    fn from(p: Part) -> Self {
        Self {
            service: p.service.to_string(),
            snapshot: Some(pb::Snapshot::new("", &p.snapshot)),
            directories: p.directories.into_iter().map(|(to, from)| (to.into(), from.into())).collect(),
        }
    }
}

impl TryFrom<pb::SnapshotAssignment> for SnapshotAssignment {
    type Error = Invalid;
    fn try_from(a: pb::SnapshotAssignment) -> Result<Self, Invalid> {
        let name = |(instance, name): (u64, String)| Ok((VolumeInstanceId(instance), parsed("names", &name)?));
        Ok(Self {
            orders: each("orders", a.orders, |_, it| it.try_into())?,
            mirrored: a.mirrored.iter().map(|slot| parsed("mirrored", slot)).collect::<Result<_, _>>()?,
            names: a.names.into_iter().map(name).collect::<Result<_, Invalid>>()?,
        })
    }
}

impl From<SnapshotAssignment> for pb::SnapshotAssignment {
    fn from(a: SnapshotAssignment) -> Self {
        Self {
            orders: a.orders.into_iter().map(Into::into).collect(),
            mirrored: a.mirrored.iter().map(SlotName::to_string).collect(),
            names: a.names.into_iter().map(|(instance, name)| (instance.0, name.into())).collect(),
        }
    }
}

impl TryFrom<pb::SnapshotOrder> for SnapshotOrder {
    type Error = Invalid;
    fn try_from(o: pb::SnapshotOrder) -> Result<Self, Invalid> {
        let work = match required("work", o.work)? {
            snapshot_order::Work::Take(take) => Work::Take { before: unless_empty(take.before), tags: take.tags },
            snapshot_order::Work::Fetch(fetch) => Work::Fetch {
                snapshot: unless_empty(fetch.snapshot).map(TryInto::try_into).transpose()?,
                images: fetch.images.into_iter().collect(),
                labels: (fetch.labels.into_iter().map(|(name, it)| Ok((parsed("labels", &name)?, it.labels))))
                    .collect::<Result<_, Invalid>>()?,
                parts: each("parts", fetch.parts, |_, it| it.try_into())?,
            },
        };
        Ok(Self { number: LogIndex(o.number), slot: parsed("slot", &o.slot)?, volumes: instances(&o.volumes)?, work })
    }
}

impl From<SnapshotOrder> for pb::SnapshotOrder {
    fn from(o: SnapshotOrder) -> Self {
        let work = match o.work {
            Work::Take { before, tags } => {
                snapshot_order::Work::Take(snapshot_order::Take { before: before.unwrap_or_default(), tags })
            }
            Work::Fetch { snapshot, images, labels, parts } => snapshot_order::Work::Fetch(snapshot_order::Fetch {
                snapshot: snapshot.map(Into::into).unwrap_or_default(),
                images: images.into_iter().collect(),
                labels: (labels.into_iter())
                    .map(|(name, labels)| (name.into(), snapshot_order::VolumeLabels { labels }))
                    .collect(),
                parts: parts.into_iter().map(Into::into).collect(),
            }),
        };
        let volumes = o.volumes.into_iter().map(|(name, instance)| (name.into(), instance.0)).collect();
        Self { number: o.number.0, slot: o.slot.to_string(), volumes, work: Some(work) }
    }
}

/// The texts may quote other programs, so they are shortened and lose their control characters.
impl TryFrom<pb::ReportOrderRequest> for OrderStatus {
    type Error = Invalid;
    fn try_from(r: pb::ReportOrderRequest) -> Result<Self, Invalid> {
        let plain = |said: String| text::cut(said.replace(char::is_control, " "), TEXT_MAX_BYTES);
        Ok(match required("status", r.status)? {
            Status::Progress(progress) => Self::UnderWay(plain(progress)),
            Status::Error(why) => Self::Failed(plain(why)),
            Status::Done(it) => Self::Done(it.try_into()?),
        })
    }
}

impl pb::ReportOrderRequest {
    pub fn new(order: &SnapshotOrder, status: OrderStatus) -> Self {
        let status = match status {
            OrderStatus::UnderWay(progress) => Status::Progress(progress),
            OrderStatus::Done(snapshot) => Status::Done(pb::Snapshot::new(&order.slot, &snapshot)),
            OrderStatus::Failed(why) => Status::Error(text::cut(why, TEXT_MAX_BYTES)),
        };
        Self { order: order.number.0, status: Some(status) }
    }
}
