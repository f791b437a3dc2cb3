//! `address …`: floating addresses.

use serde::Serialize;
use shoal_client::{Client, request_id, wait};
use shoal_flags::args::address::{Address, Create};
use shoal_proto::pb;

use super::{each, show};
use crate::{failure::Failure, out};

/// A row of `address ls`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    address: String,
    holder: String,
    standby: String,
    service: String,
    constraints: Vec<String>,
    problem: String,
}

pub(super) async fn run(client: &Client, verb: &Address) -> Result<(), Failure> {
    match verb {
        Address::Create(a) => create(client, a).await,
        Address::Ls(listing) => {
            let rows = list(client).await?;
            if listing.quiet {
                return rows.iter().try_for_each(|row| out::line(&row.address));
            }
            show::rows(listing.format.as_ref(), "ADDRESS", &rows, || {
                let cells = rows.iter().map(|row| {
                    let constraints = &row.constraints.join(", ");
                    [&row.address, &row.holder, &row.standby, &row.service, constraints, &row.problem]
                        .map(Clone::clone)
                        .into()
                });
                out::table(&["ADDRESS", "HOLDER", "STANDBY", "SERVICE", "CONSTRAINTS", "PROBLEM"], cells.collect())
            })
        }
        Address::Rm(a) => {
            each(&a.addresses, |address| async move {
                let request = pb::RemoveAddressRequest { address: address.clone(), request_id: request_id() };
                client.control().remove_address(request).await?;
                Ok(address)
            })
            .await
        }
    }
}

async fn create(client: &Client, a: &Create) -> Result<(), Failure> {
    let address = a.address.to_string();
    let request = pb::CreateAddressRequest {
        address: address.clone(),
        service: a.service.clone().unwrap_or_default(),
        constraints: a.constraint.iter().map(ToString::to_string).collect(),
        request_id: request_id(),
    };
    client.control().create_address(request).await?;
    out::line(&address)?;
    if !a.detach
        && let Some(problem) = wait::address_held(client, &address).await?
    {
        out::note(format!("warning: no host has {address} yet: {problem}"));
    }
    Ok(())
}

async fn list(client: &Client) -> Result<Vec<Row>, Failure> {
    let all = client.control().list_addresses(pb::ListAddressesRequest {}).await?.into_inner().addresses;
    let row = |pb::FloatingAddress { address, service, constraints, holder, standby, problem }| Row {
        address,
        holder,
        standby,
        service,
        constraints,
        problem,
    };
    Ok(all.into_iter().map(row).collect())
}
