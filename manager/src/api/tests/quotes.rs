//! Who reads the output of a health check.

use shoal_common::{health::CHECK_FAILED, node::Role, user::Principal};
use shoal_state::{Command, UserChange};

use super::stage::Stage;
use crate::api::Caller;

#[tokio::test]
async fn the_output_of_a_check_is_narrowed_by_its_own_service() {
    let stage = Stage::set().await;
    stage.network("blue", "").await.unwrap();
    for name in ["shop_web", "bank_web"] {
        stage.create(name, "").await.unwrap();
    }
    let grants = ["deploy:shop", "view:bank"].map(|grant| grant.parse().unwrap()).into();
    stage.propose(Command::ChangeUser { change: UserChange::Create { name: "ana".parse().unwrap(), grants } }).await;
    let whole = stage.manager.consensus.read().await.unwrap();
    let mut caller = Caller::host(stage.manager.node, Role::Manager);
    caller.actor.principal = Principal::User(whole.find_user("ana").unwrap().id);
    let state = caller.knowing(whole);
    for (name, is_shown) in [("shop_web", true), ("shop_web.1", true), ("bank_web", false), ("", false)] {
        let mut text = format!("{CHECK_FAILED}: hunter2");
        state.redact_quote(name, &mut text);
        assert_eq!(text.contains("hunter2"), is_shown, "{name}");
    }
}
