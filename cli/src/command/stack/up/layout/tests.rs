use shoal_common::setting::ONE_HOST;
use shoal_compose::{Dialect, Source, Surroundings};
use shoal_proto::pb;

use super::{
    super::{absolute, colocation, mounts::locals},
    *,
};
use crate::command::stack::request::draft;

/// A machine with a checkout, and the cluster that it deploys to.
struct Project {
    directory: &'static str,
    /// What the checkout has, by the end of the path.
    has: Vec<(&'static str, Found)>,
    /// Whether Git tracks the files of its directories.
    is_tracked: bool,
    cluster: Deployed,
    notes: String,
}

impl Project {
    fn new() -> Self {
        Self {
            directory: "/home/ana/shop",
            has: Vec::new(),
            is_tracked: false,
            cluster: Deployed::default(),
            notes: String::new(),
        }
    }

    /// Deploys services, each given as its name and its keys. Returns the mounts as `SERVICE TARGET=SOURCE/SUBPATH`.
    fn up(&mut self, services: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let lines = services.iter().map(|(name, keys)| format!("  {name}: {{image: i, {keys}}}\n"));
        let text = format!("volumes: {{a: , b: }}\nservices:\n{}", String::from_iter(lines));
        let around = Surroundings {
            directory: self.directory.to_owned(),
            environment: [("HOME".to_owned(), "/home/ana".to_owned()), ("PWD".to_owned(), self.directory.to_owned())]
                .into(),
            dialect: Dialect::Up { name: None },
            ..Default::default()
        };
        let read = |_: &str| Err(std::io::ErrorKind::NotFound.into());
        let loaded = shoal_compose::load(&[Source { name: "f".to_owned(), text }], &around, &read).unwrap();
        let mut stack = loaded.project.clone().in_stack("shop").unwrap();
        let mut draft = draft(&stack, &|_| Ok(Vec::new()));
        let names = Names::new("shop", Path::new(self.directory), Some(Path::new("/home/ana")));
        let find = |path: &Path| {
            let found = self.has.iter().find(|it| path.ends_with(it.0)).map_or(Found::Nothing, |it| it.1);
            let file = matches!(found, Found::Directory | Found::Data).then(|| PathBuf::from("file"));
            let tracked = file.clone().filter(|_| self.is_tracked);
            Ok(Contents { found, tracked, unignored: file.clone(), evidence: file, ..Contents::default() })
        };
        let services =
            draft.specs.iter().map(|it| it.name.to_string()).filter(|it| !it.ends_with("unchosen")).collect();
        let scope = Scope { services };
        absolute::keep_deployed(&draft.specs, &mut stack, &self.cluster);
        let locals = locals(&draft.specs, &stack, &names, &scope, &find).unwrap();
        let mut layout = Layout::plan(&locals, &names, &self.cluster, &scope).map_err(|wrong| wrong.join("\n"))?;
        layout.apply(&mut draft.specs).map_err(|why| why.reason)?;
        self.notes = layout.notes.join("\n");
        absolute::create_missing(&mut draft.specs, &stack, &self.cluster);
        // Each constraint names one host.
        let has_host = |specs: &[&Spec]| {
            BTreeSet::from_iter(specs.iter().flat_map(|it| &it.placement.constraints).map(|it| &it.value)).len() <= 1
        };
        colocation::label(&mut draft.specs, &self.cluster, &has_host);
        let specs = draft.specs.clone();
        draft.specs.retain(|it| scope.has(it));
        draft.checked(&loaded, &stack).map_err(|wrong| wrong[0].to_string())?;
        let shown = |spec: &Spec, mount: &Mount| {
            let source = Path::new(mount.kept_source().unwrap_or("sent")).join(&mount.volume.subpath);
            format!("{} {}={}", spec.name, mount.target, source.display())
                .replace("shop_", "")
                .trim_end_matches('/')
                .to_owned()
        };
        let mounts = specs.iter().flat_map(|spec| spec.mounts().map(|mount| shown(spec, mount))).collect();
        self.cluster.specs = specs;
        Ok(mounts)
    }

    /// Deploys a service as release 580a2f86 did, with this volume at `/d`.
    fn deployed_earlier(&mut self, service: &str, volume: &str, replicas: u32) {
        let mut spec =
            Spec::new(format!("shop_{service}").parse().unwrap(), "i".to_owned(), Mode::Replicated { replicas }, false);
        let mut mount = Mount::new(MountSource::Volume(format!("shop_{volume}").parse().unwrap()), "/d");
        mount.volume.labels.insert(NAMESPACE_LABEL.to_owned(), "shop".to_owned());
        spec.container.mounts.push(mount);
        self.cluster.specs.push(spec);
    }

    /// As after `stack rm`.
    fn remove_services(&mut self) {
        for spec in std::mem::take(&mut self.cluster.specs) {
            let claim = |volume: &str| pb::Claim { volume: volume.to_owned(), ..Default::default() };
            self.cluster.claims.extend(spec.mounts().filter_map(Mount::kept_source).map(claim));
        }
    }

    fn mounts(&self, service: usize) -> Vec<Mount> {
        self.cluster.specs[service].container.mounts.clone()
    }

    fn labelled(&self) -> Vec<&str> {
        self.cluster.specs.iter().filter(|it| ONE_HOST.is_on(&it.labels)).map(|it| it.name.as_str()).collect()
    }
}

const APP: (&str, &str) = ("app", "volumes: ['./data/uploads:/d']");
const COPY: (&str, &str) = ("copy", "volumes: ['./data:/d']");
const READER: (&str, &str) = ("copy", "volumes: ['./data:/d:ro']");

#[test]
fn no_data_is_replaced_by_files_and_no_files_are_hidden_by_a_volume() {
    for found in [Found::Nothing, Found::EmptyDirectory, Found::Directory, Found::Data, Found::File] {
        for (service, is_written) in [(READER, false), (COPY, true)] {
            let mut project = Project { has: vec![("data", found)], ..Project::new() };
            let first = project.up(&[service]);
            let has_files = matches!(found, Found::Directory | Found::Data | Found::File);
            assert_eq!(first == Ok(vec!["copy /d=dir-data".to_owned()]), is_written && !has_files, "{found:?}");
            assert_eq!(first.is_err(), found == Found::Data && is_written);
            let is_copied = first == Ok(vec!["copy /d=copy-data/content".to_owned()]);
            assert_eq!(is_copied, found == Found::Directory && is_written);
            project.cluster.specs.retain(|_| !is_copied);
            project.deployed_earlier("other", "dir-data", 1);
            match project.up(&[service]) {
                Err(refusal) => assert!(found == Found::Directory && refusal.contains("volume shop_dir-data")),
                Ok(mounts) => {
                    assert_eq!(mounts, [if found == Found::File { "copy /d=sent" } else { "copy /d=dir-data" }])
                }
            }
            project.remove_services();
            let is_sent = project.up(&[service]) == Ok(vec!["copy /d=sent".to_owned()]);
            assert_eq!(is_sent, found == Found::File || (has_files && !is_written), "{found:?}");
        }
    }
}

#[test]
fn an_inner_path_lies_in_the_outer_volume_also_when_the_file_no_longer_has_that() {
    let mut project = Project::new();
    assert_eq!(project.up(&[APP, COPY]).unwrap(), ["app /d=dir-data/uploads", "copy /d=dir-data"]);
    let app = project.mounts(0);
    assert!(CREATE_SUBPATH.is_on(&app[0].volume.labels));
    project.has = vec![("uploads", Found::Data)];
    project.up(&[APP]).unwrap();
    assert_eq!(project.mounts(0), app);
    project.has.clear();
    project.remove_services();
    assert_eq!(project.up(&[APP]).unwrap(), ["app /d=dir-data/uploads"]);
}

#[test]
fn an_outer_path_that_comes_later_shows_the_inner_volume_and_restarts_nothing() {
    for (outer, source) in [(COPY, "dir-data"), (READER, "sent")] {
        let mut project = Project::new();
        project.up(&[APP]).unwrap();
        let app = project.mounts(0);
        for _ in 0..2 {
            let mounts = project.up(&[APP, outer]).unwrap();
            assert_eq!(
                mounts,
                ["app /d=dir-data-uploads", &format!("copy /d={source}"), "copy /d/uploads=dir-data-uploads"]
            );
            assert_eq!((project.mounts(0), project.mounts(1)[1].read_only), (app.clone(), outer == READER));
        }
        assert_eq!(project.notes, "");
    }
}

#[test]
fn an_outer_path_never_hides_the_volume_of_an_inner_one_that_the_file_lacks() {
    let both = ("app", "volumes: ['./data:/d', './data/uploads:/d/uploads']");
    let refused = |project: &mut Project, service| {
        assert!(project.up(&[service]).unwrap_err().contains("lack the files of the volume shop_dir-data-uploads"));
    };
    let mut project = Project { has: vec![("data", Found::EmptyDirectory)], ..Project::new() };
    project.up(&[APP]).unwrap();
    for service in [("app", COPY.1), COPY, READER] {
        refused(&mut project, service);
    }
    project.remove_services();
    refused(&mut project, COPY);
    assert_eq!(project.up(&[both]).unwrap(), ["app /d=dir-data", "app /d/uploads=dir-data-uploads"]);
    refused(&mut project, ("app", COPY.1));

    let mut project = Project::new();
    project.up(&[("app", "volumes: ['./data:/d', './data-old:/old']")]).unwrap();
    assert_eq!(project.up(&[("app", COPY.1)]).unwrap(), ["app /d=dir-data"]);
}

#[test]
fn an_inner_volume_stays_in_the_outer_path_while_the_file_lacks_its_service() {
    let mut project = Project::new();
    project.up(&[APP]).unwrap();
    project.up(&[APP, COPY]).unwrap();
    let copy = project.mounts(1);
    project.up(&[COPY]).unwrap();
    assert_eq!(project.mounts(0), copy);
    project.up(&[APP, COPY]).unwrap();
    assert_eq!(project.mounts(1), copy);
}

#[test]
fn a_later_reader_inside_a_volume_gets_its_files_and_not_those_of_the_checkout() {
    let mut project = Project::new();
    project.up(&[COPY]).unwrap();
    project.has = vec![("data", Found::Data), ("uploads", Found::Data), ("a.conf", Found::File)];
    let mounts = project.up(&[COPY, ("web", "volumes: ['./data/uploads:/u:ro', './data/a.conf:/c:ro']")]).unwrap();
    assert_eq!(mounts, ["copy /d=dir-data", "web /u=dir-data/uploads", "web /c=sent"]);
    assert!(project.notes.contains("warning: ./data/a.conf is sent from here"), "{}", project.notes);
}

#[test]
fn a_container_that_mounts_the_inner_path_itself_gets_it_once() {
    let mut project = Project { has: vec![("site", Found::Directory)], ..Project::new() };
    let mounts = project.up(&[("web", "volumes: ['./site:/www:ro', './site/cache:/www/cache']")]).unwrap();
    assert_eq!(mounts, ["web /www=sent", "web /www/cache=dir-site-cache"]);
}

#[test]
fn nested_volumes_that_are_deployed_apart_stay_so_with_a_warning() {
    let mut project = Project::new();
    project.deployed_earlier("app", "dir-data-uploads", 1);
    project.deployed_earlier("copy", "dir-data", 1);
    let before = [project.mounts(0), project.mounts(1)];
    project.up(&[APP, COPY]).unwrap();
    assert_eq!(([project.mounts(0), project.mounts(1)], project.labelled()), (before, vec![]));
    assert!(project.notes.contains("warning: shop_copy does not find the files of ./data/uploads in ./data"));
    // Their data is found again after `stack rm`.
    project.remove_services();
    assert_eq!(project.up(&[APP, COPY]).unwrap()[0], "app /d=dir-data-uploads");
}

#[test]
fn a_path_of_the_home_directory_is_one_volume_from_every_checkout() {
    let db = [("db", "volumes: ['~/pg:/d']")];
    for earlier in [None, Some("dir-up-pg"), Some("dir-up-up-pg"), Some("dir-up-up-home-bob-pg"), Some("dir-pg")] {
        let mut project = Project::new();
        project.deployed_earlier("other", "dir-up-cache", 1);
        earlier.into_iter().for_each(|volume| project.deployed_earlier("db", volume, 1));
        for directory in ["/home/ana/src/shop", "/home/ana/shop", "/ci/shop"] {
            project.directory = directory;
            assert_eq!(project.up(&db).unwrap(), [format!("db /d={}", earlier.unwrap_or("dir-home-pg"))]);
            assert_eq!(project.notes.contains("warning"), earlier.is_some());
        }
    }
    let mut project = Project { directory: "/ci/shop", ..Project::new() };
    project.deployed_earlier("db", "dir-up-pg", 1);
    project.deployed_earlier("old", "dir-up-up-pg", 1);
    project.remove_services();
    assert!(project.up(&db).unwrap_err().contains("any of the volumes shop_dir-up-pg, shop_dir-up-up-pg"));
}

#[test]
fn the_keys_of_snapshots_are_checked_after_the_paths_have_become_volumes() {
    let keys = "volumes: ['./data:/d', 'a:/a'], x-shoal-snapshots: {every: 1h, recover-after: 5m}";
    Project::new().up(&[("db", keys)]).unwrap();
    assert!(Project::new().up(&[("db", &keys.replace("./", "/srv/"))]).unwrap_err().contains("recover-after"));
}

#[test]
fn a_later_writer_is_told_of_readers_that_stay_spread() {
    let (mut project, reader) = (Project::new(), ("web", "volumes: ['/srv/assets:/a:ro'], deploy: {replicas: 2}"));
    project.up(&[reader]).unwrap();
    assert_eq!(colocation::copies(&project.cluster.specs, &project.cluster), [""; 0]);
    project.up(&[reader, ("build", "volumes: ['/srv/assets:/a']")]).unwrap();
    let said = colocation::copies(&project.cluster.specs, &project.cluster).concat();
    assert!(said.contains("what shop_build writes to /srv/assets only if"), "{said}");
}

#[test]
fn services_with_shared_files_ask_for_one_host_unless_they_are_deployed_apart() {
    let mut project = Project::new();
    project.deployed_earlier("grown", "dir-grown", 1);
    project.deployed_earlier("spread", "dir-spread", 2);
    project
        .up(&[
            ("config", "volumes: ['/srv/config:/c:ro']"),
            ("global", "volumes: ['a:/a'], deploy: {mode: global}"),
            ("grown", "volumes: ['./grown:/d'], deploy: {replicas: 2}"),
            ("reader", "volumes: ['/srv/assets/css:/c:ro']"),
            ("spread", "volumes: ['./spread:/d'], deploy: {replicas: 3}"),
            ("writer", "volumes: ['/srv/assets:/a']"),
        ])
        .unwrap();
    assert_eq!(project.labelled(), ["shop_grown", "shop_reader", "shop_writer"]);
    let claim = |(slot, host): (u32, &str)| pb::Claim {
        slot: format!("shop_spread.{slot}"),
        volume: "shop_dir-spread".to_owned(),
        host: host.to_owned(),
        ..Default::default()
    };
    project.cluster.claims = [(1, "w1"), (2, "w2"), (4, "w3")].map(claim).into();
    let warnings = colocation::copies(&project.cluster.specs, &project.cluster);
    assert!(
        warnings.len() == 1 && warnings[0].starts_with("w1 and w2 each have their own shop_dir-spread"),
        "{warnings:?}"
    );
}

#[test]
fn a_path_from_pwd_is_relative_unless_hosts_may_have_its_data() {
    let file = [("db", "volumes: ['${PWD}/data:/d', {type: bind, source: $PWD/logs, target: /l}]")];
    assert_eq!(Project::new().up(&file).unwrap(), ["db /d=dir-data", "db /l=dir-logs"]);
    let (mut running, mut removed) = (Project::new(), Project::new());
    running.up(&[("db", "volumes: ['/home/ana/shop/data:/d']")]).unwrap();
    let claim = pb::Claim { slot: "shop_db.1".into(), volume: "/srv/checkout/data".into(), ..Default::default() };
    removed.cluster.claims.push(claim);
    for mut project in [running, removed] {
        assert_eq!(project.up(&file).unwrap()[1], "db /l=dir-logs");
        let data = &project.cluster.specs[0].container.mounts[0];
        assert_eq!((data.host_source(), data.bind.create_source), (Some("/home/ana/shop/data"), false));
    }
}

#[test]
fn only_a_new_mount_in_the_short_form_creates_its_directory() {
    let mut project = Project::new();
    project.up(&[("db", "volumes: [{type: bind, source: /old, target: /a}]")]).unwrap();
    let keys = "volumes: ['/old:/a', '/new:/b', '/read:/c:ro', '/a.pem:/f:ro', '/run/docker.sock:/d', {type: bind, source: /e, target: /e}]";
    for _ in 0..2 {
        project.up(&[("db", keys)]).unwrap();
        let db = &project.cluster.specs[0];
        assert_eq!(Vec::from_iter(db.mounts().filter(|it| it.bind.create_source).map(|it| &it.target)), ["/b", "/c"]);
        assert_eq!(db.labels["shoal.create-once"], "/new\n/read");
    }
}

#[test]
fn a_writable_directory_with_files_is_one_copy_for_all_paths_in_it_and_is_found_again() {
    let file = [
        ("db", "volumes: ['./data/db:/d']"),
        ("front", "volumes: ['./static:/s:ro', './a.conf:/c:ro']"),
        ("web", "volumes: ['.:/code']"),
    ];
    let expected =
        ["db /d=copy-/content/data/db", "front /s=copy-/content/static", "front /c=sent", "web /code=copy-/content"];
    let has = vec![("shop", Found::Directory), ("static", Found::Directory), ("a.conf", Found::File)];
    let mut project = Project { has, ..Project::new() };
    assert_eq!(project.up(&file).unwrap(), expected);
    assert!(!project.mounts(2)[0].read_only && !project.notes.contains("warning"), "{}", project.notes);
    project.remove_services();
    assert_eq!(project.up(&file[..1]).unwrap(), expected[..1]);
    assert_eq!(project.up(&file).unwrap(), expected);
    project.has.push(("db", Found::Data));
    assert_eq!(project.up(&file).unwrap(), expected, "leftovers of this machine do not stop a deployed path");
    let refusal = Project { has: project.has.clone(), ..Project::new() }.up(&file).unwrap_err();
    assert!(refusal.contains("./data/db is a writable directory that looks like"));
}

#[test]
fn no_copy_is_hidden_in_silence() {
    let mut project =
        Project { has: vec![("data", Found::Directory), ("uploads", Found::Directory)], ..Project::new() };
    project.up(&[APP]).unwrap();
    project.remove_services();
    assert!(project.up(&[COPY]).unwrap_err().contains("lack the files of the volume shop_copy-data-uploads"));
    assert_eq!(project.up(&[APP, COPY]).unwrap()[2], "copy /d/uploads=copy-data-uploads/content");
    project.remove_services();
    assert_eq!(project.up(&[("app", "volumes: ['./data:/d:ro']")]).unwrap(), ["app /d=sent"]);
    assert!(project.notes.contains("is not what the volume shop_copy-data has"), "{}", project.notes);
}

#[test]
fn a_missing_directory_gives_no_service_an_empty_volume() {
    let mut project = Project { has: vec![("data", Found::Directory)], ..Project::new() };
    let first = project.up(&[COPY]).unwrap();
    project.has.clear();
    assert_eq!(project.up(&[COPY]).unwrap(), first);
    assert!(project.notes.contains("warning: ./data does not exist"), "{}", project.notes);
    project.cluster.specs[0].container.mounts[0] = Mount::new(MountSource::Sent("files".to_owned()), "/d");
    assert!(project.up(&[COPY]).unwrap_err().contains("would lose its files"));
}

#[test]
fn an_explicit_placement_wins_over_a_guessed_sharing_unless_tasks_are_deployed_together() {
    let on = |host: &str| {
        format!("volumes: ['/srv/logs:/d'], deploy: {{placement: {{constraints: [node.hostname=={host}]}}}}")
    };
    let (on_a, on_b) = (on("a"), on("b"));
    let (two, spread) = (
        "volumes: ['a:/d'], deploy: {replicas: 2}",
        "volumes: ['a:/d'], deploy: {replicas: 2, placement: {max_replicas_per_node: 1}}",
    );
    type Services<'a> = &'a [(&'a str, &'a str)];
    let cases: [(Services<'_>, Services<'_>, usize); 7] = [
        (&[], &[("web", spread)], 0),
        (&[], &[("web", spread), ("app", "volumes: ['a:/d', 'b:/e']"), ("backup", "volumes: ['b:/e']")], 2),
        (&[("web", two)], &[("web", spread)], 1),
        (&[], &[("web", &on_a), ("api", &on_a)], 2),
        (&[], &[("web", &on_a), ("api", &on_b), ("db", "volumes: ['b:/d']")], 1),
        (&[("web", &on_a)], &[("web", &on_a), ("api", &on_b)], 0),
        (&[("web", &on_a), ("api", &on_a)], &[("web", &on_a), ("api", &on_b)], 2),
    ];
    for (before, now, tied) in cases {
        let mut project = Project::new();
        for services in [before, now, now].into_iter().filter(|it| !it.is_empty()) {
            project.up(services).unwrap();
        }
        assert_eq!(project.labelled().len(), tied, "{before:?} {now:?}");
    }
}

#[test]
fn the_key_decides_instead_of_a_guess() {
    let with = |part| format!("volumes: [{{type: bind, source: ./data, target: /d, bind: {{x-shoal-send: {part}}}}}]");
    for found in [Found::Nothing, Found::EmptyDirectory, Found::Directory, Found::Data] {
        let mut project = Project { has: vec![("data", found)], ..Project::new() };
        assert_eq!(project.up(&[("copy", &with("none"))]).unwrap(), ["copy /d=dir-data"]);
        assert!(!project.notes.contains("warning"), "{}", project.notes);
        assert_eq!(project.up(&[("copy", &with("all"))]).unwrap(), ["copy /d=copy-data/content"]);
        for service in [("copy", with("none").as_str()), COPY] {
            assert_eq!(project.up(&[service]).unwrap(), ["copy /d=copy-data/content"]);
        }
    }
}

#[test]
fn leftovers_refuse_only_a_new_path_without_tracked_files() {
    let mut project = Project { has: vec![("data", Found::Data)], ..Project::new() };
    let refusal = project.up(&[COPY]).unwrap_err();
    assert!(refusal.contains("./data/file") && refusal.contains("x-shoal-send"), "{refusal}");
    assert!(project.up(&[("unchosen", COPY.1), ("web", "tty: true")]).is_ok());
    for (first, is_tracked, expected) in [(Found::Data, true, "copy-data/content"), (Found::Nothing, false, "dir-data")]
    {
        let mut project = Project { has: vec![("data", first)], is_tracked, ..Project::new() };
        project.up(&[COPY]).unwrap();
        project.remove_services();
        (project.has, project.is_tracked) = (vec![("data", Found::Data)], false);
        assert_eq!(project.up(&[COPY]).unwrap(), [format!("copy /d={expected}")]);
    }
}

#[test]
fn a_file_that_a_volume_does_not_take_is_refused_until_its_user_decides() {
    let mut project = Project::new();
    project.up(&[COPY]).unwrap();
    project.has = vec![("data", Found::Directory), ("file", Found::File)];
    let refusal = project.up(&[COPY]).unwrap_err();
    assert!(refusal.starts_with("./data/file cannot arrive"), "{refusal}");
    let [mount, instead] = [1, 3].map(|nth| refusal.split('\'').nth(nth).unwrap());
    let one = ("copy", &*format!("volumes: ['./data:/d', '{mount}']"));
    assert!(project.up(&[one, ("other", COPY.1)]).unwrap_err().contains("each service"));
    let both = project.up(&[one]).unwrap();
    assert_eq!(both, ["copy /d=dir-data", "copy /d/file=sent"]);
    assert!(!project.notes.contains("warning"), "{}", project.notes);
    assert_eq!(project.up(&[("copy", &format!("volumes: [{instead}]"))]).unwrap(), ["copy /d=dir-data"]);
}

#[test]
fn a_directory_in_a_copy_is_sent_by_itself_if_no_task_can_write_to_it() {
    let (web, worker) = (("web", "volumes: ['.:/code', './dist:/code/dist:ro']"), ("worker", "volumes: ['.:/code']"));
    let new = || Project { has: vec![("shop", Found::Directory), ("dist", Found::Directory)], ..Project::new() };
    assert_eq!(new().up(&[web, worker]).unwrap()[1], "web /code/dist=copy-/content/dist");
    let mut project = new();
    assert_eq!(project.up(&[web]).unwrap(), ["web /code=copy-/content", "web /code/dist=sent"]);
    project.has.pop();
    assert!(project.up(&[web]).unwrap_err().contains("./dist does not exist"));
    project.cluster.specs[0].container.mounts[1] = Mount::new(MountSource::Sent("files".to_owned()), "/code/dist");
    assert!(project.up(&[web, worker]).unwrap_err().contains("would lose its files"));
}

#[test]
fn only_a_copy_that_has_just_its_upload_may_be_left() {
    for (is_as_sent, service, expected) in [
        (false, READER, "copy /d=copy-data/content"),
        (true, READER, "copy /d=sent"),
        (true, ("copy", "volumes: ['./moved:/d']"), "copy /d=copy-moved/content"),
    ] {
        let mut project =
            Project { has: vec![("data", Found::Directory), ("moved", Found::Directory)], ..Project::new() };
        project.up(&[COPY]).unwrap();
        project.cluster.as_sent.extend(is_as_sent.then(|| "shop_copy-data".to_owned()));
        assert_eq!(project.up(&[service]).unwrap(), [expected]);
    }
}
