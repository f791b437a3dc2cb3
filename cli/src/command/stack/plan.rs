//! The file of `stack deploy --plan`: a line with its format, and the request in protobuf.

use prost::Message as _;
use shoal_flags::bounded::read_at_most;
use shoal_proto::pb;
use std::{fs, path::Path};

use crate::failure::{Exit, Failure};

const MAGIC: &str = "shoal plan ";
/// The version of the plan format. Raise it when the request gets a field, which an earlier release would silently drop. Format 1
/// has no line with the version.
const FORMAT: u32 = 2;
/// A plan with an earlier revision leaves out each 0.
const WRITES_ZEROS: u32 = 4;
/// A change has at most 1 MiB, but the plan also contains its description.
const PLAN_MAX_BYTES: usize = 32 << 20;

pub(super) fn write(path: &Path, request: &pb::DeployStackRequest) -> Result<(), Failure> {
    let bytes = [format!("{MAGIC}{FORMAT}\n").into_bytes(), request.encode_to_vec()].concat();
    shoal_rt::durable::replace(path, &bytes)
        .map_err(|error| Failure::new(Exit::General, format!("cannot write the plan: {error}")))
}

pub(super) fn read(path: &Path) -> Result<pb::DeployStackRequest, Failure> {
    let bytes = fs::File::open(path).and_then(|file| read_at_most(file, PLAN_MAX_BYTES));
    let bytes = bytes.map_err(|error| Failure::usage(format!("cannot read {}: {error}", path.display())))?;
    decode(&bytes).map_err(|why| Failure::usage(format!("{} {why}", path.display())))
}

fn decode(bytes: &[u8]) -> Result<pb::DeployStackRequest, &'static str> {
    let encoded = match bytes.strip_prefix(MAGIC.as_bytes()) {
        Some(rest) => rest
            .strip_prefix(format!("{FORMAT}\n").as_bytes())
            .ok_or("is the plan of another version of Shoal: apply it with that version")?,
        None => bytes,
    };
    let mut request = pb::DeployStackRequest::decode(encoded).map_err(|_| "is not a plan of 'stack deploy --plan'")?;
    if request.revision < WRITES_ZEROS {
        request.services.iter_mut().for_each(spell_out_zeros);
    }
    Ok(request)
}

/// The managers would give these numbers their defaults.
fn spell_out_zeros(spec: &mut pb::ServiceSpec) {
    for container in spec.container.iter_mut().chain(spec.sidecars.iter_mut().flat_map(|it| &mut it.container)) {
        container.stop_grace_ms.get_or_insert(0);
        container.files.iter_mut().for_each(|file| _ = file.mode.get_or_insert(0));
    }
    spec.restart.iter_mut().for_each(|policy| _ = policy.delay_ms.get_or_insert(0));
    spec.update.iter_mut().chain(&mut spec.rollback).for_each(|policy| _ = policy.parallelism.get_or_insert(0));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_an_end_is_no_plan() {
        assert!(read(Path::new("/dev/zero")).unwrap_err().message.contains("larger than the limit"));
    }

    #[test]
    fn a_zero_that_an_earlier_release_has_left_out_stays_a_zero() {
        let spec = pb::ServiceSpec {
            container: Some(pb::ContainerSpec { files: vec![Default::default()], ..Default::default() }),
            restart: Some(Default::default()),
            update: Some(Default::default()),
            ..Default::default()
        };
        for (revision, expected) in [(3, (0, 0, 0, 0)), (WRITES_ZEROS, (10_000, 0o444, 5_000, 1))] {
            let plan = pb::DeployStackRequest { services: vec![spec.clone()], revision, ..Default::default() };
            let mut read = decode(&plan.encode_to_vec()).unwrap().services.remove(0);
            read.fill_defaults(|| None);
            let (container, restart, update) = (read.container.unwrap(), read.restart.unwrap(), read.update.unwrap());
            let mode = container.files[0].mode();
            assert_eq!((container.stop_grace_ms(), mode, restart.delay_ms(), update.parallelism()), expected);
        }
    }

    #[test]
    fn a_plan_is_read_as_it_was_written_and_one_of_a_later_format_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let (path, request) =
            (dir.path().join("plan"), pb::DeployStackRequest { name: "shop".into(), ..Default::default() });
        write(&path, &request).unwrap();
        assert_eq!(read(&path), Ok(request));
        // So the release with format 1 refuses it too.
        assert!(pb::DeployStackRequest::decode(&fs::read(&path).unwrap()[..]).is_err());
        assert!(decode(b"shoal plan 3\n").unwrap_err().contains("another version"));
    }
}
