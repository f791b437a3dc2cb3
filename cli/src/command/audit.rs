//! `audit`.

use serde::Serialize;
use shoal_client::Client;
use shoal_docker::text::rfc3339;
use shoal_flags::args::user::Audit;
use shoal_proto::pb;
use shoal_rt::clock::now;

use super::show;
use crate::{failure::Failure, out};

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    index: u64,
    time: String,
    user: String,
    from: String,
    action: String,
    target: String,
    /// Why the request was refused. This is empty if it was carried out.
    refusal: String,
}

pub(super) async fn run(client: &Client, a: &Audit) -> Result<(), Failure> {
    let request = pb::ListAuditRequest {
        since_ms: a.since.map_or(0, |since| since.first_ms(now())),
        until_ms: a.until.map_or(0, |until| until.epoch_ms(now()).max(1)),
        user: a.user.clone().unwrap_or_default(),
        refused: a.refused,
        tail: a.tail,
    };
    let pb::ListAuditReply { records, earlier, missing } = client.users().list_audit(request).await?.into_inner();
    if missing > 0 {
        out::note(format!("warning: this manager lacks {missing} records; one that has run for longer may have them"));
    }
    if earlier > 0 {
        out::note(format!("{earlier} earlier records are not shown: use --tail or --until"));
    }
    let row = |pb::AuditRecord { index, time_ms, user, from, action, target, refusal }| Row {
        index,
        time: rfc3339(time_ms),
        user,
        from,
        action,
        target,
        refusal,
    };
    let rows: Vec<Row> = records.into_iter().map(row).collect();
    show::rows(a.format.as_ref(), "INDEX", &rows, || {
        let cells = |r: &Row| [&r.time, &r.user, &r.from, &r.action, &r.target, &r.refusal].map(String::clone).into();
        out::table(&["TIME", "USER", "FROM", "ACTION", "TARGET", "REFUSED"], rows.iter().map(cells).collect())
    })
}
