use shoal_common::{
    NodeId,
    policy::PolicyMode,
    service::{Mode, ServiceSpec},
    task::Slot,
    user::Principal,
};
use shoal_diagnosis::policy::warnings;
use shoal_state::{Command, command::UserChange};

use super::*;
use crate::{
    dispatcher::flows::news,
    fixture::{BLUE, apply, cluster, create, spec, start},
};

fn service(name: &str, from: &[&str]) -> ServiceSpec {
    let allowed = Allowed { from: from.iter().map(|rule| rule.parse().unwrap()).collect(), to: [].into() };
    ServiceSpec { name: name.parse().unwrap(), allowed, ..spec(Mode::Replicated { replicas: 1 }) }
}

/// Blue learns. Of its services, shop_db and bank_api have a task on w2.
fn learning() -> State {
    let mut state = cluster();
    for (name, from, node) in [("shop_db", &["shop_web:5432"][..], 2), ("shop_web", &[], 0), ("bank_api", &[], 2)] {
        let id = create(&mut state, service(name, from));
        if node != 0 {
            start(&mut state, id, Slot::Replica(1), node);
        }
    }
    apply(&mut state, Command::SetPolicy { network: BLUE, mode: PolicyMode::Learn });
    state
}

/// Each as `SERVICE RULE`.
fn report(flows: &[&str]) -> pb::ReportTalksRequest {
    let flow = |text: &&str| {
        let (service, rule) = text.split_once(' ').unwrap();
        let rule = rule.parse().map_or_else(|_| Rule::From(rule.parse().unwrap()), Rule::To);
        ObservedFlow { service: service.parse().unwrap(), rule }.into()
    };
    pb::ReportTalksRequest { network: BLUE.0, talks: flows.iter().map(flow).collect() }
}

fn learned() -> State {
    let mut state = learning();
    let flows = ["shop_db shop_web:5432", "shop_db shop_web:9187", "shop_db bank_api:5432", "bank_api 192.0.2.9:443"];
    let command = news(&state, NodeId(2), report(&flows)).unwrap().unwrap();
    apply(&mut state, command);
    state
}

fn user_of_shop(state: &mut State) -> Principal {
    let grants = ["deploy:shop", "use:blue"].map(|grant| grant.parse().unwrap()).into();
    apply(state, Command::ChangeUser { change: UserChange::Create { name: "ana".parse().unwrap(), grants } });
    Principal::User(*state.users.keys().next().unwrap())
}

#[test]
fn a_report_is_written_only_if_it_is_news_about_the_hosts_own_tasks() {
    let state = learned();
    let is_written = |node, flows: &[&str]| {
        news(&state, NodeId(node), report(flows)).map(|command| command.is_some()).map_err(|status| status.code())
    };
    assert_eq!(is_written(2, &["shop_web shop_db:80"]), Ok(true));
    for nothing_new in ["shop_db shop_web:5432", "shop_db gone:80", "shop_web 192.0.2.9:443"] {
        assert_eq!(is_written(2, &[nothing_new]), Ok(false), "{nothing_new}");
    }
    assert_eq!(is_written(1, &["shop_web shop_db:80"]), Err(tonic::Code::FailedPrecondition));
    for wrong in [
        &["shop_db shop_web"][..],
        &["shop_db 0.0.0.0/0:80"],
        &["shop_db shop_web:80"; ObservedFlow::MAX_PER_REPORT + 1],
    ] {
        assert_eq!(is_written(2, wrong), Err(tonic::Code::InvalidArgument));
    }
}

#[test]
fn a_network_that_has_never_learned_is_not_called_invalid() {
    let state = cluster();
    let refused = suggestion(&state, state.rights(Principal::Root), &state.networks[&BLUE], Timestamp(0)).unwrap_err();
    assert_eq!(refused.code(), tonic::Code::FailedPrecondition);
    assert!(refused.to_string().starts_with("no flows were learned on network blue;"), "{refused}");
}

#[test]
fn a_suggestion_has_what_is_missing_and_nothing_of_other_stacks() {
    let mut state = learned();
    let user = user_of_shop(&mut state);
    let suggested = |who| {
        let reply = suggestion(&state, state.rights(who), &state.networks[&BLUE], Timestamp(1 << 40)).unwrap();
        let missing = reply.services.into_iter().flat_map(|rules| rules.missing);
        (Vec::from_iter(missing.map(|flow| ObservedFlow::try_from(flow).unwrap().to_string())), reply.is_incomplete)
    };
    let all = [
        "--allow-to 192.0.2.9/32:443 bank_api",
        "--allow-from bank_api:5432 shop_db",
        "--allow-from shop_web:9187 shop_db",
    ];
    assert_eq!(suggested(Principal::Root), (all.map(str::to_owned).into(), false));
    assert_eq!(suggested(user), (vec![all[2].to_owned()], true));
    let said =
        |who| warnings::of_network(&state, state.rights(who), &state.networks[&BLUE], PolicyMode::Enforce).concat();
    assert!(all.iter().all(|rule| said(Principal::Root).contains(rule)));
    assert!(said(user).contains(all[2]) && !said(user).contains("bank"), "{}", said(user));
    assert!(state.rights(user).permit(&Command::SetPolicy { network: BLUE, mode: PolicyMode::Open }).is_err());
}

#[test]
fn a_warning_does_not_tell_whether_another_stack_has_a_service() {
    let mut state = learning();
    let user = user_of_shop(&mut state);
    let spec = service("shop_new", &["shop_new", "shop_web", "shop_wbe:80", "bank_api", "bank_vault"]);
    let said = |who| warnings::unmatched(&state, state.rights(who), &spec, &[]).unwrap();
    assert_eq!(said(Principal::Root), "rules of shop_new name unknown services: bank_vault, shop_wbe");
    assert_eq!(said(user), "rules of shop_new name unknown services: shop_wbe");
}
