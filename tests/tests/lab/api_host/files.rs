//! Archives, volumes and images.

use serde_json::json;
use std::fs;

use super::Docker;

pub(super) fn are_copied(docker: Docker) -> anyhow::Result<()> {
    docker
        .sh("mkdir tree; head -c 5000000 /dev/urandom >tree/big; ln -s big tree/one; ln -s one tree/two")?
        .success()?;
    // Before its first start, into a directory whose archive is too long to be read to its end.
    docker.sh("docker create --name box page idle; docker cp tree box:/bin; docker start box")?.success()?;
    docker.prints("docker cp box:/bin/tree back; diff -r tree back; readlink back/two", "one")?;
    docker.prints(
        "docker cp -L box:/bin/tree/two followed; cmp followed tree/big; stat -c %F followed",
        "regular file",
    )?;
    docker.prints("echo text >note; docker cp note box:/tmp/other; docker exec box cat /tmp/other", "text")?;
    docker.fails("docker cp box:/nowhere .", 1, "/nowhere")?;
    docker.prints("docker rm -f box", "box")
}

pub(super) fn volumes_are_created_and_pruned(docker: Docker) -> anyhow::Result<()> {
    docker.prints("docker volume create --label tier=db data; docker volume create spare", "data\nspare")?;
    docker.sh("docker run --name writer -v data:/data -v /scratch page sh -c 'echo kept >/data/file'")?.success()?;
    docker.prints("docker run --rm --volumes-from writer:ro page cat /data/file", "kept")?;
    docker.prints("docker volume ls -q -f dangling=true; docker volume ls -q -f label=tier=db", "spare\ndata")?;
    docker.fails("docker volume rm data", 1, "writer")?;
    docker.fails("docker volume create -d rexray far", 1, "rexray")?;
    docker.sh("docker rm -v writer")?.success()?;
    // Newer clients mean only anonymous volumes, and older ones all.
    docker
        .prints("docker volume create >/dev/null; api /volumes/prune -X POST | jq '.VolumesDeleted | length'", "1")?;
    docker.prints("docker volume rm spare", "spare")?;
    docker.soon_prints("api /v1.41/volumes/prune -X POST >/dev/null; docker volume ls -q", "")
}

pub(super) fn images_come_and_go(docker: Docker) -> anyhow::Result<()> {
    shoal_tests::image::write(&docker.dir.join("root.tar"))?;
    docker.sh("docker import -c 'CMD [\"echo\", \"own\"]' root.tar own:1; docker tag own:1 own:2")?.success()?;
    docker.prints("docker save -o own.tar own:2; docker rmi own:1", "Untagged: own:1")?;
    docker.prints("docker rmi own:2 | cut -d: -f1; docker images -q own", "Untagged\nDeleted")?;
    docker.prints("docker load -i own.tar; docker run --rm --pull never own:2", "Loaded image: own:2\nown")?;
    docker.fails("docker save -o none.tar none:1", 1, "none:1")?;
    docker.fails("head -c 1500000 own.tar | docker load", 1, "Error")?;

    let settings = json!({
        "version": "0.1",
        "storage": { "filesystem": { "rootdirectory": docker.dir.join("registry") } },
        "http": { "addr": "127.0.0.1:5000" },
    });
    fs::write(docker.dir.join("registry.yml"), settings.to_string())?;
    // It ends with its host.
    docker.sh("docker rmi own:2; docker-registry serve registry.yml >/dev/null 2>&1 &")?.success()?;
    let name = "127.0.0.1:5000/own:3";
    let push =
        format!("skopeo --insecure-policy copy -q --dest-tls-verify=false docker-archive:own.tar docker://{name}");
    docker.soon_prints(&push, "")?;
    docker.prints(&format!("docker run --rm {name}"), "own")?;
    docker.prints(&format!("docker pull {name} | grep Status"), &format!("Status: Image is up to date for {name}"))?;
    docker.fails("docker pull 127.0.0.1:5000/own:4", 1, "404")?;
    docker.fails(&format!("docker push {name}"), 1, "Shoal pushes no images")?;
    docker.soon_prints("docker image prune -af >/dev/null; docker images --format {{.Repository}}", "page")
}
