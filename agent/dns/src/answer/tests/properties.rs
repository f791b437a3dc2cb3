//! What holds for any query, and after any changes of the zone.

use proptest::prelude::*;

use super::*;

proptest! {
    #[test]
    fn no_bytes_make_it_panic_or_reply_to_a_response(
        mut bytes in proptest::collection::vec(any::<u8>(), 0..300),
        plausible in any::<bool>(),
        seed in any::<u64>(),
    ) {
        if plausible && bytes.len() >= 12 {
            // A valid header, so that the parser reads the rest.
            bytes[2] &= 0x87;
            let answers = bytes[12 % bytes.len()] & 1;
            bytes[4..12].copy_from_slice(&[0, 1, 0, answers, 0, 0, 0, 1]);
        }
        let zone = Zone::of(&assignment());
        for transport in [Transport::Udp, Transport::Tcp] {
            match answer(&bytes, transport, &scope(&[BLUE, GREEN]), &zone, seed) {
                Outcome::Reply(reply) => {
                    prop_assert!(bytes[2] & 0x80 == 0, "replied to a response");
                    prop_assert_eq!(&reply[..2], &bytes[..2]);
                    prop_assert!(reply[2] & 0x80 != 0 && reply.len() >= 12);
                }
                Outcome::Forward => prop_assert!(bytes[2] & 0x80 == 0),
                Outcome::Drop => prop_assert!(bytes.len() < 12 || bytes[2] & 0x80 != 0),
            }
        }
    }

    #[test]
    fn no_mangled_query_makes_it_panic(
        changes in proptest::collection::vec((any::<proptest::sample::Index>(), any::<u8>()), 1..6),
        seed in any::<u64>(),
    ) {
        let mut message = query("_http._tcp.web.", RecordType::SRV);
        message.set_edns(Edns::new());
        let mut bytes = message.to_vec().unwrap();
        // A name with a compression pointer, and an option, so that the changes can corrupt them.
        let end = bytes.len();
        bytes[end - 2..].copy_from_slice(&[0, 6]);
        bytes.extend_from_slice(&[0, 3, 0, 2, 0xc0, 12]);
        for (at, byte) in changes {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        let outcome = answer(&bytes, Transport::Udp, &scope(&[BLUE]), &Zone::of(&assignment()), seed);
        prop_assert_eq!(outcome == Outcome::Drop, bytes[2] & 0x80 != 0);
    }

    #[test]
    fn underscored_names_below_cluster_names_are_not_forwarded(
        labels in proptest::collection::vec("[a-z0-9]([a-z0-9_-]{0,8}[a-z0-9])?", 0..4),
        ours in prop_oneof![
            Just("web"), Just("blue"), Just("tasks.web"), Just("web.7"), Just("db.blue"), Just("web.7.blue"),
            Just("tasks.nope.blue"),
        ],
        wanted in any::<u16>(),
    ) {
        // `x.web` and `x.blue` could be public names. With an underscore they are cluster names.
        let name = labels.iter().map(|l| format!("_{l}.")).collect::<String>() + ours + ".";
        prop_assert_ne!(brief(&scope(&[BLUE]), &name, RecordType::from(wanted)), "forward");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_zone_that_followed_the_changes_answers_like_a_new_one(
        changes in proptest::collection::vec((0u64..6, 0u64..8, any::<bool>()), 1..40)
    ) {
        let views: Views = "kubernetes,mesos".parse().unwrap();
        let mut now = assignment();
        let mut zone = Zone::of(&now).with_views(views.clone());
        for (kind, nth, flag) in changes {
            let web = now.services.get_mut(&(BLUE, ServiceId(1)));
            match (kind, web) {
                (0, _) => drop(now.endpoints.get_mut(&BLUE).map(|rows| rows.remove(&WorkloadId(10 + nth)))),
                (1, Some(web)) => web.mode = if flag { EndpointMode::Vip } else { EndpointMode::DnsRr },
                (2, Some(web)) => web.aliases = if flag { vec!["db".parse().unwrap()] } else { vec![] },
                (3, _) if flag => drop(now.services.remove(&(BLUE, ServiceId(2)))),
                (3, Some(web)) => web.is_removed = !web.is_removed,
                (4, _) => now.networks.get_mut(&BLUE).unwrap().name = if flag { "blue" } else { "sea" }.parse().unwrap(),
                // Names and addresses move from one task to another.
                (_, _) => {
                    let (service, ip) = (1 + nth % 2, format!("10.0.1.{}", 10 + nth / 2));
                    let mut row = endpoint(BLUE, service, &format!("web.{}", nth % 3), &ip, flag);
                    row.aliases = vec!["www".to_owned()];
                    row.vtep = [192, 0, 2, nth as u8].into();
                    let holder = now.endpoints[&BLUE].iter().find(|(_, e)| e.endpoint.v4 == row.endpoint.v4).map(|(id, _)| *id);
                    holder.map(|id| now.endpoints.get_mut(&BLUE).unwrap().remove(&id));
                    put(&mut now, 10 + nth, row);
                }
            }
            zone = zone.after(&now);
            let new = Zone::of(&now).with_views(views.clone());
            let scope = Scope { task: Some(STARTING), ..scope(&[BLUE, GREEN]) };
            let viewed = ["web.sea.svc.cluster.local.", "web-1.web.blue.svc.cluster.local.", "web.shoal.mesos.", "slave.mesos."];
            for name in ["web.", "db.", "www.", "web.0.", "web.1.", "tasks.web.", "tasks.db.", "web.blue.", "web.sea.", "_http._tcp.web."].into_iter().chain(viewed) {
                for wanted in [RecordType::A, RecordType::SRV] {
                    prop_assert_eq!(told(&zone, name, wanted, &scope), told(&new, name, wanted, &scope), "{}", name);
                }
            }
            let plain = [&zone, &new].map(|zone| zone.clone().with_views(Views::default()));
            for last in 2..24 {
                let name = format!("{last}.1.0.10.in-addr.arpa.");
                for [followed, new] in [[&zone, &new], [&plain[0], &plain[1]]] {
                    let both = [followed, new].map(|zone| told(zone, &name, RecordType::PTR, &scope));
                    prop_assert_eq!(&both[0], &both[1], "{}", name);
                }
            }
        }
    }
}
