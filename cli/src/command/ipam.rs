//! `ipam …`: pools, the addresses in use, and leases for containers and machines that are not Shoal's.

use shoal_client::{
    Client,
    networks::{
        self,
        ipam::{Address, Addresses, Subnet, subnets},
    },
};
use shoal_flags::args::{
    Format,
    ipam::{Ipam, Ls, Renew},
};
use shoal_proto::pb;

use super::{each, show};
use crate::{failure::Failure, out, table::lease::Row};

pub(super) async fn run(client: &Client, verb: &Ipam) -> Result<(), Failure> {
    match verb {
        Ipam::Reserve(a) => {
            let ip = |ip: Option<std::net::IpAddr>| ip.map(|ip| ip.to_string()).unwrap_or_default();
            let request = pb::ReserveAddressRequest { v4: ip(a.ip), v6: ip(a.ip6), ..asked(&a.renew) };
            reserve(client, &a.renew, request).await
        }
        Ipam::Renew(a) => reserve(client, a, pb::ReserveAddressRequest { renew_only: true, ..asked(a) }).await,
        Ipam::Release(a) => {
            each(&a.keys, |key| async move {
                let request = pb::ReleaseAddressRequest { network: a.network.clone(), key: key.clone() };
                client.hosts().release_address(request).await?;
                Ok(key)
            })
            .await
        }
        Ipam::Pools(format) => pools(client, format).await,
        Ipam::Ls(a) if a.all => addresses(client, a).await,
        Ipam::Ls(a) => {
            let request = pb::ListLeasesRequest { network: a.network.clone() };
            let leases = client.hosts().list_leases(request).await?.into_inner().leases;
            if a.listing.quiet {
                return leases.iter().try_for_each(|lease| out::line(&lease.key));
            }
            let rows: Vec<Row> = leases.into_iter().map(Row::from).collect();
            show::rows(a.listing.format.as_ref(), "KEY", &rows, || {
                let cells =
                    rows.iter().map(|row| [&row.key, &row.ipv4, &row.ipv6, &row.until].map(Clone::clone).into());
                out::table(&["KEY", "IPV4", "IPV6", "UNTIL"], cells.collect())?;
                if rows.is_empty() {
                    let name = &a.network;
                    out::note(format!(
                        "note: {name} has no leases; 'shoal ipam ls --all {name}' lists all addresses in use"
                    ));
                }
                Ok(())
            })
        }
    }
}

async fn addresses(client: &Client, a: &Ls) -> Result<(), Failure> {
    let Addresses { addresses, hidden } = Addresses::of(&networks::one(client, &a.network).await?);
    if a.listing.quiet {
        addresses.iter().try_for_each(|it| out::line(it.address.to_string()))?;
    } else {
        let cells = |it: &Address| {
            vec![it.address.to_string(), it.kind.clone(), it.holder.clone(), it.mac.clone(), it.node.clone()]
        };
        show::rows(a.listing.format.as_ref(), "ADDRESS", &addresses, || {
            out::table(&["ADDRESS", "KIND", "HOLDER", "MAC", "NODE"], addresses.iter().map(cells).collect())
        })?;
    }
    if hidden > 0 {
        out::note(format!("note: addresses in use whose holders you may not see: {hidden}"));
    }
    Ok(())
}

async fn pools(client: &Client, format: &Format) -> Result<(), Failure> {
    let rows = subnets(client).await?;
    let cells = |it: &Subnet| {
        let vni = if it.vni == 0 { String::new() } else { it.vni.to_string() };
        let used = if it.subnet.is_empty() { String::new() } else { it.used.to_string() };
        [&it.pool, &it.subnet, &it.network, &it.driver, &vni, &used, &it.addresses].map(Clone::clone).into()
    };
    show::rows(format.format.as_ref(), "SUBNET", &rows, || {
        let header = ["POOL", "SUBNET", "NETWORK", "DRIVER", "VNI", "USED", "ADDRESSES"];
        out::table(&header, rows.iter().map(cells).collect())
    })
}

fn asked(a: &Renew) -> pb::ReserveAddressRequest {
    let life_ms = u64::try_from(a.lease.as_millis()).unwrap_or(u64::MAX);
    pb::ReserveAddressRequest { network: a.network.clone(), key: a.key.clone(), life_ms, ..Default::default() }
}

async fn reserve(client: &Client, a: &Renew, request: pb::ReserveAddressRequest) -> Result<(), Failure> {
    let lease = Row::from(client.hosts().reserve_address(request).await?.into_inner());
    show::one(a.format.format.as_ref(), &lease, || {
        [&lease.ipv4, &lease.ipv6].into_iter().filter(|ip| !ip.is_empty()).try_for_each(out::line)
    })
}
