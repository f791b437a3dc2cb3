//! Docker's own command.

use std::fs;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use shoal_tests::{Lab, Shape, eventually, image, in_lab, runtimes::newer};

use super::{SETTLE_TIMEOUT, call, debians_docker, is_empty, serve, sh};

/// Docker's command watches new tasks for this long.
const BRIEFLY: &str = "--update-monitor 1ms --rollback-monitor 1ms";

#[test]
fn debians_docker_changes_the_cluster() -> anyhow::Result<()> {
    changes_the_cluster(&debians_docker()?)
}

#[test]
#[ignore = "needs Docker 29: tests/scripts/newer.sh"]
fn a_new_docker_changes_the_cluster() -> anyhow::Result<()> {
    changes_the_cluster(&newer("docker")?.to_string_lossy())
}

fn changes_the_cluster(program: &str) -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        serve(lab)?;
        let docker = Docker { lab, program };
        a_service_is_created_updated_scaled_and_rolled_back(docker)?;
        refusals_say_why(docker)?;
        what_docker_cannot_express_stays(docker)?;
        a_second_deploy_replaces_no_task(docker)?;
        nodes_change(docker)?;
        docker.run("service rm web")?;
        docker.run("secret rm key")?;
        docker.run("config rm motd")?;
        eventually("the last tasks have left their networks", SETTLE_TIMEOUT, || {
            docker.run("network prune --force")?;
            is_empty(lab)
        })
    })
}

#[derive(Clone, Copy)]
struct Docker<'a> {
    lab: &'a Lab,
    program: &'a str,
}

impl Docker<'_> {
    fn run(self, line: &str) -> anyhow::Result<String> {
        Ok(sh(self.lab, &format!("'{}' {line}", self.program))?.success()?.trim().to_owned())
    }

    fn says(self, line: &str, words: &str) -> anyhow::Result<()> {
        let said = self.run(line)?;
        ensure!(said.contains(words), "docker {line} lacks {words:?}: {said}");
        Ok(())
    }

    fn refuses(self, line: &str, words: &str) -> anyhow::Result<()> {
        let said = sh(self.lab, &format!("'{}' {line}", self.program))?;
        ensure!(!said.status.success() && said.stderr.contains(words), "no {words:?}: {said}");
        Ok(())
    }

    /// As Shoal itself shows it.
    fn service(self, name: &str) -> anyhow::Result<Value> {
        let shown = sh(self.lab, &format!("shoal service inspect {name}"))?.success()?;
        Ok(serde_json::from_str::<Value>(&shown)?[0].take())
    }
}

fn a_service_is_created_updated_scaled_and_rolled_back(docker: Docker) -> anyhow::Result<()> {
    fs::write(docker.lab.dir("m1")?.join("content"), "canary")?;
    docker.run("network create -d overlay --attachable --subnet 10.80.0.0/24 blue")?;
    let key = docker.run("secret create key content")?;
    docker.says(&format!("secret inspect --format {{{{.Spec.Name}}}} {}", &key[..12]), "key")?;
    docker.run("config create motd content")?;
    docker.says("config inspect --pretty motd", "canary")?;

    let more = "--network blue --secret key --config motd -p 8080:80 -e AGE=old --container-label tier=front";
    let create = format!("service create --name web --replicas 2 {BRIEFLY} {more} page serve");
    docker.says(&create, "overall progress: 2 out of 2 tasks")?;
    let read = sh(docker.lab, "shoal exec web.1 cat /run/secrets/key /motd")?.success()?;
    ensure!(read == "canarycanary", "{read}");
    let ages = || sh(docker.lab, "for n in 1 2; do shoal exec web.$n sh -c 'echo $AGE'; done")?.success();
    // The command ends as soon as an update is complete, perhaps before it has shown the last task.
    docker.says("service update --env-add AGE=new web", "out of 2 tasks")?;
    ensure!(ages()? == "new\nnew\n");
    docker.says("service inspect --format {{.PreviousSpec.TaskTemplate.ContainerSpec.Env}} web", "AGE=old")?;
    eventually("the update is complete", SETTLE_TIMEOUT, || {
        docker.says("service inspect --format {{.UpdateStatus.State}} web", "completed")
    })?;
    docker.says("service scale web=3", "overall progress: 3 out of 3 tasks")?;
    docker.says("service rollback web", "3 out of 3 tasks")?;
    ensure!(ages()? == "old\nold\n");

    // The command prints 12 letters of each id.
    let (service, tasks) = (docker.run("service ls -q")?, docker.run("service ps --format {{.ID}} web")?);
    docker.says(&format!("service ps {service}"), "web.3")?;
    for task in tasks.lines() {
        docker.says(&format!("inspect --type task --format {{{{.ServiceID}}}} {task}"), &service)?;
    }
    let own = docker.service("web")?["ID"].as_str().context("an id")?.to_owned();
    docker.says(&format!("service inspect --format {{{{.ID}}}} {own}"), &service)?;

    let job = "service create --name once --mode replicated-job --replicas 2 page true";
    docker.says(job, "job complete")?;
    docker.run("service create -d --name broken --restart-condition none page false")?;
    eventually("the error is shown", SETTLE_TIMEOUT, || docker.says("service ps --no-trunc broken", "exit code 1"))?;
    docker.run("service rm once broken")?;

    sh(docker.lab, "shoal run -d --name solo page idle")?.success()?;
    docker.run("network connect --ip 10.80.0.99 blue solo")?;
    docker.says("network inspect blue", "10.80.0.99/24")?;
    docker.run("network disconnect blue solo")?;
    ensure!(!docker.run("network inspect blue")?.contains("10.80.0.99"));
    sh(docker.lab, "shoal rm -f solo")?.success().map(drop)
}

fn refusals_say_why(docker: Docker) -> anyhow::Result<()> {
    for (line, words) in [
        ("service create -d --name other --isolation hyperv page", "TaskTemplate.ContainerSpec.Isolation"),
        ("service update -d --log-driver gelf web", "TaskTemplate.LogDriver"),
        ("service create -d --name web page", "web"),
        ("network create -d overlay --ingress other", "Ingress"),
        ("network rm blue", "web"),
        ("secret rm key", "web"),
        ("swarm leave --force", "shoal leave"),
        ("swarm init", "shoal init"),
    ] {
        docker.refuses(line, words)?;
    }
    let (_, web) = call(docker.lab, "GET", "/services/web", &Value::Null)?;
    let version = web["Version"]["Index"].as_u64().context("a version")?;
    for (path, status, words) in [
        (format!("/services/web/update?version={}", version - 1), 409, "update out of sequence"),
        ("/services/web/update".to_owned(), 400, "version"),
        (format!("/services/other/update?version={version}"), 404, "No such service"),
        ("/build".to_owned(), 501, "builds no images"),
    ] {
        let said = call(docker.lab, "POST", &path, &web["Spec"])?;
        ensure!(said.0 == status && said.1["message"].to_string().contains(words), "{path}: {said:?}");
    }
    ensure!(docker.service("web")?["Version"] == json!({ "Index": version }), "a refusal changes nothing");
    Ok(())
}

fn what_docker_cannot_express_stays(docker: Docker) -> anyhow::Result<()> {
    let own = "--shm-size 8m --security-opt no-new-privileges --sidecar '--name log page idle' --oom-score-adj 5";
    let job = "--mode replicated-job --schedule '0 3 1 1 *' --config motd --secret key";
    sh(docker.lab, &format!("shoal service create -d --name nightly {job} {own} page true"))?.success()?;
    let kept = |mut service: Value| {
        let mut container = service["Spec"]["TaskTemplate"]["ContainerSpec"].take();
        container["Env"].take();
        [container, service["Sidecars"].take(), service["Schedule"].take()]
    };
    // The first update through Docker's API only records how the client spells the spec.
    docker.run("service update -d nightly")?;
    docker.says("service inspect --format {{.PreviousSpec.Name}} nightly", "nightly")?;
    let before = docker.service("nightly")?;
    docker.run("service scale -d nightly=2")?;
    ensure!(docker.service("nightly")?["SpecVersion"] == before["SpecVersion"], "its tasks would be replaced");
    for line in ["service update -d --env-add A=b nightly", "service rollback -d nightly"] {
        docker.run(line)?;
        let after = docker.service("nightly")?;
        ensure!(kept(after.clone()) == kept(before.clone()), "{line}: {after:#} instead of {before:#}");
    }
    docker.run("service rm nightly").map(drop)
}

const STACK: &str = "
version: '3.8'
services:
  front: { image: page, command: serve, secrets: [token], environment: { B: '2', A: '1' }, ports: ['8081:80'] }
  back: { image: page, command: idle, deploy: { mode: global }, volumes: ['data:/data'] }
secrets: { token: { file: content } }
volumes: { data: }
";

fn a_second_deploy_replaces_no_task(docker: Docker) -> anyhow::Result<()> {
    fs::write(docker.lab.dir("m1")?.join("stack.yaml"), STACK)?;
    let versions =
        || ["shop_front", "shop_back"].map(|name| docker.service(name).ok().map(|it| it["SpecVersion"].clone()));
    docker.run("stack deploy -c stack.yaml shop")?;
    let first = versions();
    eventually("all tasks run", SETTLE_TIMEOUT, || {
        let running = docker.run("stack ps --format {{.CurrentState}} shop")?;
        ensure!(running.matches("Running").count() == 3, "{running}");
        Ok(())
    })?;
    docker.run("stack deploy -c stack.yaml shop")?;
    ensure!(versions() == first && first.iter().all(Option::is_some), "{first:?}");
    docker.says("stack ls", "shop")?;
    docker.run("stack rm shop").map(drop)
}

fn nodes_change(docker: Docker) -> anyhow::Result<()> {
    docker.run("node update --label-add zone=a --label-add disk=ssd --availability pause w1")?;
    docker.run("node update --label-rm disk w1")?;
    let shown = sh(docker.lab, "shoal node inspect --format '{{json .Spec}}' w1")?.json::<Value>()?;
    ensure!(shown == [json!({ "Role": "worker", "Availability": "pause", "Labels": { "zone": "a" } })], "{shown:?}");
    let token = sh(docker.lab, "shoal join-token -q worker")?.success()?;
    // The rest of a token changes at each full hour.
    docker.says("swarm join-token worker", token.rsplitn(3, '-').last().unwrap_or(&token))?;
    docker.run("swarm update --task-history-limit 2")?;
    docker.says("info --format {{.Swarm.Cluster.Spec.Orchestration.TaskHistoryRetentionLimit}}", "2")?;
    docker.refuses("node rm w1", "--force")?;
    docker.run("node rm --force w1")?;
    ensure!(docker.run("node ls --format {{.Hostname}}")? == "m1");
    Ok(())
}

const REGISTRY: &str = "
version: 0.1
storage: { filesystem: { rootdirectory: registry } }
http: { addr: '127.0.0.1:5000' }
auth: { htpasswd: { realm: lab, path: htpasswd } }
";

#[test]
fn an_image_gets_its_digest_and_a_requests_login_never_replaces_the_clusters() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        serve(lab)?;
        let (dir, docker) = (lab.dir("m1")?, Docker { lab, program: &debians_docker()? });
        image::write(&dir.join("image.tar"))?;
        fs::write(dir.join("registry.yaml"), REGISTRY)?;
        let start = "htpasswd -Bbc htpasswd team right; setsid docker-registry serve registry.yaml >registry.log 2>&1 </dev/null &";
        sh(lab, start)?.success()?;
        let push = "skopeo copy --dest-tls-verify=false --dest-creds team:right --digestfile digest \
                    tarball:image.tar docker://127.0.0.1:5000/app:1";
        eventually("the registry takes the image", SETTLE_TIMEOUT, || sh(lab, push)?.success())?;
        // pipeline:expired
        fs::create_dir(dir.join(".docker"))?;
        let login = json!({ "auths": { "127.0.0.1:5000": { "auth": "cGlwZWxpbmU6ZXhwaXJlZA==" } } });
        fs::write(dir.join(".docker/config.json"), login.to_string())?;

        let create = format!("service create --with-registry-auth {BRIEFLY}");
        docker.says(
            &format!("{create} -d --name early --replicas 0 127.0.0.1:5000/app:1 2>&1"),
            "shoal login 127.0.0.1:5000",
        )?;
        sh(lab, "echo right | shoal login -u team --password-stdin 127.0.0.1:5000")?.success()?;
        let said = docker.run(&format!("{create} --name app 127.0.0.1:5000/app:1 idle 2>&1"))?;
        ensure!(said.contains("1 out of 1 tasks") && !said.contains("shoal login"), "{said}");
        let image = docker.service("app")?["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"].take();
        ensure!(image == format!("127.0.0.1:5000/app:1@{}", fs::read_to_string(dir.join("digest"))?), "{image}");
        Ok(())
    })
}
