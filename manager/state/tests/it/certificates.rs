//! Renewals of certificates, pauses after failures, and accounts at CAs.

use shoal_common::{Timestamp, file::Content, proxy::ProxySettings, route::HostName, service::ServiceSpec};
use shoal_state::{AcmeAccount, Attempts, CertificateSource, Command, RouteChange};

use crate::{
    rights::{deploy, lacking},
    world::{World, service},
};

const CA: &str = "https://ca.test/dir";

fn host() -> HostName {
    "a.test".parse().unwrap()
}

fn source() -> CertificateSource {
    CertificateSource::Acme(CA.to_owned())
}

fn routing(stack: &str, route: &str) -> Command {
    deploy(stack, ServiceSpec { routes: vec![route.parse().unwrap()], ..service(&format!("{stack}_web"), 1, &[]) })
}

fn renew() -> Command {
    RouteChange::Renew { host: host(), source: source() }.into()
}

impl World {
    fn with_a_name() -> Self {
        let mut w = World::three_nodes();
        w.configure(|it| it.acme_directory = Some(CA.to_owned()));
        w.apply(routing("shop", "a.test:80")).unwrap();
        w
    }

    fn configure(&mut self, change: impl FnOnce(&mut ProxySettings)) {
        let mut settings = ProxySettings::clone(&self.state.proxy.settings);
        change(&mut settings);
        self.apply(RouteChange::Configure { settings, account: None }.into()).unwrap();
    }

    fn fail_order(&mut self, retry_after: Option<Timestamp>) {
        let attempt = RouteChange::Attempt { host: host(), source: source(), addresses: [].into(), is_hastened: false };
        self.apply(attempt.into()).unwrap();
        self.apply(RouteChange::Fail { host: host(), error: "no".to_owned(), retry_after }.into()).unwrap();
    }

    fn attempts(&self) -> Option<Attempts> {
        self.state.domains[&host()].attempts.clone()
    }
}

#[test]
fn only_those_who_may_change_a_route_of_a_name_renew_its_certificate() {
    let mut w = World::with_a_name();
    w.apply(routing("blog", "a.test/blog:80")).unwrap();
    let cases = [
        (&["deploy:shop"][..], true),
        (&["deploy:blog", "use:shop"], true),
        (&["deploy:blog"], false),
        (&["deploy:bank", "use:shop"], false),
        (&["view:*"], false),
    ];
    for (grants, may) in cases {
        let mut w = w.clone();
        let user = w.user("ana", grants);
        assert_eq!(lacking(w.by(user, None, renew())).is_none(), may, "{grants:?}");
        assert_eq!(w.state.domains[&host()].renews_from(&source()), may, "{grants:?}");
    }
}

#[test]
fn nothing_ends_a_pause_that_the_ca_has_demanded() {
    let mut w = World::with_a_name();
    w.fail_order(Some(Timestamp(u64::MAX / 2)));
    let paused = w.attempts();
    w.configure(|it| it.trusted = vec!["192.0.2.0/24".parse().unwrap()]);
    w.configure(|it| it.acme_email = Some("ops@a.test".to_owned()));
    w.apply(renew()).unwrap();
    assert_eq!(w.attempts(), paused);
}

#[test]
fn a_renewal_or_a_setting_of_acme_ends_the_clusters_own_pause() {
    let mut w = World::with_a_name();
    w.fail_order(None);
    let paused = w.attempts();
    w.configure(|it| it.trusted = vec!["192.0.2.0/24".parse().unwrap()]);
    assert_eq!(w.attempts(), paused);
    w.apply(renew()).unwrap();
    assert_eq!(w.attempts().map(|it| (it.count, it.last)), Some((1, Timestamp(0))));
    w.configure(|it| it.acme_email = Some("ops@a.test".to_owned()));
    assert_eq!(w.attempts(), None);
}

#[test]
fn a_cluster_keeps_its_accounts_at_the_last_five_cas() {
    let mut w = World::with_a_name();
    let directory = |number| format!("https://ca{number}.test/dir");
    for number in [0, 1, 2, 2, 3, 4, 5] {
        let (url, thumbprint, key) = (String::new(), String::new(), Content(vec![1]));
        let account = AcmeAccount { directory: directory(number), url, email: None, key, thumbprint, binding: None };
        w.apply(RouteChange::Register { account }.into()).unwrap();
    }
    for number in 0..6 {
        w.configure(|it| it.acme_directory = Some(directory(number)));
        assert_eq!(w.state.proxy.present_account().is_some(), number > 0, "{number}");
    }
}
