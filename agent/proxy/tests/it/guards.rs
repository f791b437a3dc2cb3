//! `auth` and `allow`.

use data_encoding::BASE64;
use shoal_common::{
    Timestamp,
    assignment::RouteFile,
    file::{Content, FileKind},
};
use shoal_proxy::Config;

use crate::fixture::{Front, NAME, Task};

/// What `htpasswd` has written for the password "sésame" with -B, -m, -2 and -5.
const USERS: &str = "\
uB:$2y$05$2XW2PRryQA0elO9te7eMS.TOgU2NbDK0njjhBs2sY9.SNCqSCytlW
um:$apr1$fikOm8lN$O/gdKfGKrTIGx7qQ4mbCQ1
u2:$5$HyB5rLD9ADfusap.$ey1PrfLxYay9mK3ukVUXeZbAYyfGY.KUg2YnM5XeT47
u5:$6$3mnzY9u9fNFHFXh0$lVyk/6I2zT.wSFy2lD15jxoUSGgmLBlwDNNS.hxdnr/npeKTa.U1B6m/93GLlHXFVp2aNiSYQpkqeAC9yj4BQ1
";

/// A request from a load balancer that has ended TLS.
const OVER_HTTPS: &str = "GET /\nx-forwarded-proto: https";

pub(crate) fn file(kind: FileKind, name: &str, content: &str) -> (RouteFile, Content) {
    (RouteFile { kind, name: name.parse().unwrap(), stored: Timestamp(1) }, Content(content.into()))
}

fn login(both: &str) -> String {
    format!("{OVER_HTTPS}\r\nauthorization: Basic {}", BASE64.encode(both.as_bytes()))
}

#[tokio::test]
async fn only_a_right_password_reaches_the_route_or_its_canary() {
    let (front, main, canary) = (Front::start(false), Task::echo("main").await, Task::echo("canary").await);
    let routes = [("host=shop.test,port=80,auth=users", &[main][..]), ("host=shop.test,port=80,weight=100", &[canary])];
    front.route(&routes, Config { trusted: ["127.0.0.0/8".parse().unwrap()].into(), ..Config::default() });
    assert_eq!(front.status(NAME, &login("uB:sésame")).await, 503, "this host lacks the file");
    front.proxy.set_files(&[file(FileKind::Secret, "users", USERS)]);
    assert!(front.fetch(NAME, OVER_HTTPS).await.contains("www-authenticate: Basic"));
    for user in ["uB", "um", "u2", "u5", "uB"] {
        let answer = front.fetch(NAME, &login(&format!("{user}:sésame"))).await;
        assert!(answer.contains("canary GET") && !answer.contains("authorization"), "{user}: {answer}");
        assert_eq!(front.status(NAME, &login(&format!("{user}:sesame"))).await, 401);
    }
    for both in ["nobody:sésame", "uB", ":", "uB:"] {
        assert_eq!(front.status(NAME, &login(both)).await, 401, "{both}");
    }
    front.proxy.set_files(&[file(FileKind::Secret, "users", USERS.split_once('\n').unwrap().1)]);
    assert_eq!(front.status(NAME, &login("uB:sésame")).await, 401, "the user has been removed");
}

#[tokio::test]
async fn an_open_route_gets_no_password_of_another_route() {
    let (front, task) = (Front::start(false), [Task::echo("web").await]);
    let routes = ["shop.test:80", "host=shop.test,path=/admin,port=80,auth=users", "shop.test/admin/hook:80"];
    let config = Config { trusted: ["127.0.0.0/8".parse().unwrap()].into(), ..Config::default() };
    front.route(&routes.map(|route| (route, &task[..])), config);
    front.proxy.set_files(&[file(FileKind::Secret, "users", USERS)]);
    for (path, both, arrives) in [
        ("/admin/hook/x", "uB:sésame", false),
        ("/admin/hook/x", "hook:own", true),
        ("/admin", "uB:sésame", false),
        ("/x", "uB:sésame", false),
        ("/x", "uB:own", true),
    ] {
        let answer = front.fetch(NAME, &login(both).replace("GET /", &format!("GET {path}"))).await;
        assert!(answer.contains("web GET") && answer.contains("authorization") == arrives, "{path} {both}: {answer}");
    }
}

#[tokio::test]
async fn no_password_is_asked_for_over_plain_http() {
    let (front, task) = (Front::start(false), [Task::echo("web").await]);
    let routes = ["shop.test:80", "host=shop.test,path=/admin,port=80,auth=users"];
    front.route(&routes.map(|route| (route, &task[..])), Config::default());
    front.proxy.set_files(&[file(FileKind::Secret, "users", USERS)]);
    for path in ["/admin", "/Admin/x"] {
        let answer = front.fetch(NAME, &format!("GET {path}")).await;
        assert!(
            answer.contains(&format!("location: https://{NAME}{path}")) && !answer.contains("authenticate"),
            "{answer}"
        );
    }
    assert_eq!(front.status(NAME, "GET /").await, 200);
}

#[tokio::test]
async fn no_other_spelling_of_the_path_or_the_name_passes_a_guard() {
    let (front, task) = (Front::start(false), [Task::echo("web").await]);
    let routes = [
        "shop.test:80",
        "host=shop.test,path=/admin,port=80,allow=192.0.2.0/24",
        "shop.test/admin/open:80",
        "host=shop.test,path=/app,port=80,strip=true",
        "host=*.shop.test,port=80,cert=tls",
        "host=staff.shop.test,path=/x,port=80,allow=192.0.2.0/24",
    ];
    front.route(&routes.map(|route| (route, &task[..])), Config::default());
    let refused = "/admin /admin/ //admin /ADMIN /%61dmin /%2561dmin /admin;a=b/x /;/admin /admin%2fx /%2fadmin /%5cadmin \
                   /admin. /admin.json /app//x/admin //x/admin /\\x/admin /admin%20 /admin%00 /admin%3f /Admin/open /admin/open%2fx /admin/open/%252e%252e/x /x/../admin";
    for path in refused.split(' ') {
        assert!([400, 403].contains(&front.status(NAME, &format!("GET {path}")).await), "{path}");
    }
    for path in ["/", "/administrator", "/x/admin", "/admin/open/x", "/?/admin"] {
        assert_eq!(front.status(NAME, &format!("GET {path}")).await, 200, "{path}");
    }
    for name in ["staff.shop.test", "STAFF.shop.test.", "staff.shop.test:8080"] {
        assert_eq!([front.status(name, "GET /x").await, front.status(name, "GET //x").await], [403, 404], "{name}");
    }
    assert_eq!(front.status(NAME, "GET /admin\nx-forwarded-for: 192.0.2.1").await, 403);
    let answer = front.fetch(NAME, "GET /x/admin\nSCRIPT_NAME: /secret\r\nX_Original_URL: /secret").await;
    assert!(answer.contains("web GET") && !answer.contains("secret"), "{answer}");
    for name in ["[::1]/admin?.shop.test", ".shop.test"] {
        assert_eq!(front.status(name, "GET /").await, 404, "{name}");
    }
}

#[tokio::test]
async fn a_challenge_passes_and_a_trace_learns_only_the_status_of_the_check() {
    let (front, task) = (Front::start(false), [Task::echo("secret").await]);
    let mut config = Config { cluster: "id".into(), thumbprint: Some("key".into()), ..Config::default() };
    config.sites.entry(NAME.parse().unwrap()).or_default().is_ordered = true;
    front.route(&[("host=shop.test,port=80,check=/up,allow=192.0.2.1", &task)], config);
    assert!(front.fetch(NAME, "GET /.well-known/acme-challenge/token").await.ends_with("token.key"));
    let traced = front.fetch(NAME, "GET /up\nshoal-trace: id").await;
    assert!(traced.starts_with("HTTP/1.1 200") && traced.contains("shoal-trace: web.") && !traced.contains("secret"));
    for head in [
        "GET /up\nshoal-trace: other",
        "GET /\nshoal-trace: id",
        "GET /up?a\nshoal-trace: id",
        "PUT /up\nshoal-trace: id",
    ] {
        assert_eq!(front.status(NAME, head).await, 403, "{head}");
    }
}

#[tokio::test]
async fn a_request_that_was_held_back_does_not_pass_a_later_guard() {
    let (front, task) = (Front::start(false), [Task::echo("web").await]);
    for (later, status) in [("host=shop.test,port=80,allow=192.0.2.0/24", "503"), ("shop.test:81", "200")] {
        front.route(&[("shop.test:80", &task)], Config::default());
        let mut client = front.ask("POST", "expect: 100-continue\r\ncontent-length: 1\r\n\r\n").await;
        client.hear("100 Continue\r\n\r\n").await;
        front.route(&[(later, &task)], Config::default());
        client.say("x").await;
        assert!(client.hear("\r\n").await.contains(status), "{later}");
    }
}

#[tokio::test]
async fn a_visitor_can_neither_erase_nor_imitate_the_headers_of_a_balancer() {
    let (front, trusted) = (Front::start(false), vec!["127.0.0.0/8".parse().unwrap()]);
    front.route(&[("shop.test:80", &[Task::echo("web").await])], Config { trusted, ..Config::default() });
    let head = "GET /\nconnection: x-forwarded-for\r\nx-forwarded-for: 192.0.2.7\r\nx.real.ip: 10.0.0.1";
    let seen = front.fetch(NAME, head).await;
    assert!(seen.contains("x-forwarded-for: 192.0.2.7, 127.0.0.1") && !seen.contains("10.0.0.1"), "{seen}");
}
