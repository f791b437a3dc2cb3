//! The containers of a service's tasks, as Portainer and Terraform's provider use them; and a socket that only reads.

use super::Docker;

pub(super) fn are_containers_too(docker: Docker) -> anyhow::Result<()> {
    let create = "service create --name web --constraint node.role==worker --restart-delay 0s --health-interval 200ms \
                  --health-cmd true page serve";
    docker.lab.shoal("m1", create.split(' '))?.success()?;
    let worker = Docker { host: "w1", ..docker };
    let task = || {
        worker.soon_prints("docker ps -q -f health=healthy | wc -l", "1")?;
        anyhow::Ok(worker.sh("docker ps -q --no-trunc")?.success()?.trim().to_owned())
    };
    let first = task()?;
    worker.prints("docker stats --no-stream --format {{.Name}} | cut -d. -f1", "web")?;
    for (request, status) in [
        (format!("/containers/{first}/archive?path=/etc/passwd"), "404"),
        (format!("/containers/{first}/exec -d {{}}"), "403"),
        (format!("/containers/{first}/attach?stream=1 -X POST"), "403"),
        ("/images/page/get".to_owned(), "404"),
        ("/images/get?names=page".to_owned(), "404"),
        ("/volumes/create -d {}".to_owned(), "405"),
    ] {
        worker.prints(&format!("api {request} -o /dev/null -w %{{http_code}}"), status)?;
    }

    // A manager reaches them on any host. The service replaces a task that is restarted.
    docker.prints(&format!("docker exec {first} hostname; docker stats --no-stream {first} | wc -l"), "web-1\n2")?;
    docker.prints(&format!("docker restart -t 5 {first}; docker wait {first}"), &format!("{first}\n0"))?;
    let second = task()?;
    docker.lab.shoal("m1", ["service", "rm", "web"])?.success()?;
    docker.sh(&format!("api /containers/{second}/wait?condition=removed -X POST"))?.success()?;
    docker.prints(
        &format!("api /containers/{second}?force=1 -X DELETE | jq -r .message"),
        &format!("No such container: {second}"),
    )
}
