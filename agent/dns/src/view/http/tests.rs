use super::*;
use crate::{
    fixture::{BLUE, GREEN},
    view::tests::{ask, scope, zone},
};
use hickory_proto::rr::RecordType;

fn get(path: &str) -> Page {
    mesos_page(path, &scope(&[BLUE, GREEN]), &zone())
}

#[test]
fn every_page_has_its_answer() {
    let nothing = json!([{ "host": "", "ip": "" }]);
    for (path, status, json) in [
        ("/v1/version", 200, json!({ "Service": "Mesos-DNS", "Version": VERSION, "URL": "" })),
        (
            "/v1/hosts/DB.shoal.mesos",
            200,
            json!([
                { "host": "db.shoal.mesos.", "ip": "10.0.1.21" },
                { "host": "db.shoal.mesos.", "ip": "10.0.1.22" },
                { "host": "db.shoal.mesos.", "ip": "10.0.1.23" },
            ]),
        ),
        (
            "/v1/hosts/leader.mesos./?x=y",
            200,
            json!([
                { "host": "leader.mesos.", "ip": "192.0.2.1" },
                { "host": "leader.mesos.", "ip": "192.0.2.2" },
            ]),
        ),
        ("/v1/hosts/nope.shoal.mesos", 200, nothing.clone()),
        ("/v1/hosts/example.com", 200, nothing.clone()),
        ("/v1/hosts/a..b", 200, nothing),
        ("/v1/hosts/db.shoal.mesos/ports", 501, json!("not implemented")),
        (
            "/v1/services/_web._tcp.shoal.mesos.",
            200,
            json!([
                { "service": "_web._tcp.shoal.mesos.", "host": "web-11-s1.shoal.mesos.", "ip": "10.0.1.11", "port": "8080" },
                { "service": "_web._tcp.shoal.mesos.", "host": "web-11-s1.shoal.mesos.", "ip": "fd00:1::11", "port": "8080" },
                { "service": "_web._tcp.shoal.mesos.", "host": "web-12-s1.shoal.mesos.", "ip": "10.0.1.12", "port": "8080" },
                { "service": "_web._tcp.shoal.mesos.", "host": "web-12-s1.shoal.mesos.", "ip": "fd00:1::12", "port": "8080" },
            ]),
        ),
        ("/v1/services/web.shoal.mesos", 200, json!([{ "service": "", "host": "", "ip": "", "port": "" }])),
        ("/v2/version", 404, json!("there is no page /v2/version")),
        ("", 404, json!("there is no page ")),
    ] {
        assert_eq!(get(path), Page { status, json }, "{path}");
    }
    assert_eq!(get("/v1/config").json["Domain"], "mesos");
    let off = zone().with_views("kubernetes".parse().unwrap());
    assert_eq!(mesos_page("/v1/version", &scope(&[BLUE]), &off).status, 404);
}

#[test]
fn tasks_are_listed_with_their_records() {
    let page = get("/v1/enumerate").json;
    let framework = &page["frameworks"][0];
    let tasks = framework["tasks"].as_array().unwrap();
    let ids: Vec<&str> = tasks.iter().map(|task| task["id"].as_str().unwrap()).collect();
    assert_eq!(framework["name"], "shoal");
    assert_eq!(ids, ["task-11", "task-12", "task-21", "task-22", "task-23", "task-51", "task-70"]);
    let record = |name: &str, host: &str| json!({ "name": name, "host": host, "rtype": "A" });
    let expected = json!({ "name": "box", "id": "task-70", "records": [
        record("box-70-s2.shoal.mesos.", "10.0.1.70"),
        record("box-70-s2.shoal.mesos.", "10.0.2.70"),
        record("box-70-s2.shoal.slave.mesos.", "192.0.2.2"),
        record("box.shoal.mesos.", "10.0.1.70"),
        record("box.shoal.mesos.", "10.0.2.70"),
        record("box.shoal.slave.mesos.", "192.0.2.2"),
    ] });
    assert_eq!(tasks[6], expected);
}

#[test]
fn a_transfer_has_exactly_what_dns_answers() {
    let page = get("/v1/axfr").json;
    assert_eq!((&page["Domain"], &page["Serial"]), (&json!("mesos"), &json!(42)));
    let (zone, scope) = (zone(), scope(&[BLUE, GREEN]));
    let mut names = 0;
    for (kind, wanted) in [("As", RecordType::A), ("AAAAs", RecordType::AAAA), ("SRVs", RecordType::SRV)] {
        for (name, hosts) in page["Records"][kind].as_object().unwrap() {
            let data = |host: &serde_json::Value| match host.as_str().unwrap().rsplit_once(".:") {
                Some((host, port)) => format!("0 0 {port} {host}."),
                None => host.as_str().unwrap().to_owned(),
            };
            let mut hosts: Vec<String> = hosts.as_array().unwrap().iter().map(data).collect();
            hosts.sort();
            assert_eq!(ask(&zone, &scope, name, wanted), hosts.join(" "), "{name} {kind}");
            names += 1;
        }
    }
    assert!(names > 30, "{names}");
}
