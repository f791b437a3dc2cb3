//! Opens the repositories of snapshots with the user's env-file, for `snapshot setup` and `restore --from`.

use shoal_common::snapshot::Access;
use shoal_flags::repository::{Readings, read};
use std::path::PathBuf;
use tonic::{Code, Status};

use crate::{failure::Failure, out};

/// Reads the file, and fails at once if it can open nothing.
pub(super) fn readings(url: &str, env_file: Option<&PathBuf>) -> Result<Readings, Failure> {
    match read(url, env_file)? {
        Readings { access: Err(refusal), literal: None } => Err(refusal.into()),
        readings => Ok(readings),
    }
}

/// Makes the call with the file as a shell reads it, and then as version 0.2 did. The call's second argument says that it
/// must create no repository, because a shell's reading exists. If both fail, the first says why.
pub(super) async fn open<T, F: Future<Output = Result<T, Status>>>(
    Readings { access, literal }: Readings,
    call: impl Fn(&Access, bool) -> F,
) -> Result<(Access, T), Failure> {
    let must_exist = access.is_ok();
    let failure: Failure = match access {
        Ok(access) => match call(&access, false).await {
            Ok(reply) => return Ok((access, reply)),
            Err(status) if status.code() == Code::FailedPrecondition => status.into(),
            Err(status) => return Err(status.into()),
        },
        Err(refusal) => refusal.into(),
    };
    let Some(literal) = literal else { return Err(failure) };
    let reply = match call(&literal, must_exist).await {
        Ok(reply) => reply,
        Err(status) => {
            out::note(format!("with the values of the env-file taken literally: {}", status.message()));
            return Err(failure);
        }
    };
    let warning = "only the literal values of the env-file open the repositories, with their blanks and special \
                   characters; put each in single quotation marks and use Unix line ends, so that a shell reads the same";
    out::warnings(&[warning.to_owned()]);
    Ok((literal, reply))
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::snapshot::PASSWORD;
    use std::io::Write as _;

    #[tokio::test]
    async fn the_literal_reading_creates_a_repository_only_if_a_shell_cannot_read_the_file() {
        for (value, password) in [
            ("made-up-pa$$word", "made-up-pa$$word"),
            ("made-up-password\r", "made-up-password"),
            ("made-up-password ", "made-up-password"),
        ] {
            let mut file = tempfile::NamedTempFile::new().unwrap();
            writeln!(file, "{PASSWORD}={value}").unwrap();
            let creates = |_: &Access, must_exist| {
                std::future::ready(if must_exist { Err(Status::failed_precondition("")) } else { Ok(()) })
            };
            let (access, ()) =
                open(readings("/backup", Some(&file.path().to_owned())).unwrap(), creates).await.unwrap();
            assert_eq!(access.variables()[PASSWORD], password);
        }
    }
}
