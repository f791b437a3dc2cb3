//! No deploy gives data a second writer, or a service other data. The judges are the files that tasks see: each task that starts
//! appends its name to `/d/writers`.

use anyhow::ensure;
use shoal_tests::{Shape, eventually, in_lab};
use std::time::Duration;

use super::compose_days::Project;

const TIMEOUT: Duration = Duration::from_secs(60);
const FILE: &str = r#"
name: shop
services:
  db:
    <<: *usual
    command: [sh, -c, 'echo $$NAME >>/d/writers; exec idle']
    environment: {NAME: "${NAME:-db}"}
    volumes: ["rows:/d"]
volumes: {rows: {name: "rows-${STAGE:-dev}"}}
"#;
const PAIR: &str = "
services:
  app: {image: '127.0.0.1:1/box:1', command: [sh, -c, 'echo hello >/d/page; exec idle'], volumes: ['files:/d'], stop_grace_period: 1s}
  web: {image: '127.0.0.1:1/box:1', command: idle, volumes: ['files:/d:ro'], stop_grace_period: 1s}
volumes: {files: {external: '${EXTERNAL:-false}'}}
";
const DEPLOY: &str = "shoal stack deploy --resolve-image never -c";

#[test]
fn a_forgotten_file_a_rename_and_a_second_stack_leave_the_data_with_its_one_writer() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let project = Project::new(lab, FILE)?;
        let refused = |line: &str, remedy: &str| {
            let said = project.run(line)?.failure(2)?;
            ensure!(said.contains(remedy), "{line}: {said}");
            Ok(())
        };
        let has = |task: &str, writers: &str| {
            eventually(writers, TIMEOUT, || project.says(&format!("shoal exec {task}.1 cat /d/writers"), writers))
        };
        project.run("echo STAGE=prod >prod.env; shoal up -f compose.yaml --env-file prod.env")?.success()?;
        has("shop_db", "db")?;

        // Without flags, neither the override nor the lack of the variable reaches the cluster.
        project
            .run("echo 'services: {db: {environment: {NAME: laptop}}}' >compose.override.yaml; shoal up")?
            .success()?;
        refused("mv prod.env away; shoal up", "was made with '-f compose.yaml --env-file prod.env'")?;
        project.run("mv away prod.env; rm compose.override.yaml")?.success()?;
        for line in ["shoal up --prune --env-file /dev/null".to_owned(), format!("{DEPLOY} compose.yaml --prune shop")]
        {
            refused(&line, "'x-shoal-gives-up: [rows-prod]'")?;
        }
        refused("shoal up -p staging --env-file prod.env", "beside shop_db of the stack shop")?;
        project.run("sed -i 's/^  db:/  pg:/; s/exec idle/: new; exec idle/' compose.yaml")?.success()?;
        for line in ["shoal up".to_owned(), "shoal up pg".to_owned(), format!("STAGE=prod {DEPLOY} compose.yaml shop")]
        {
            refused(&line, "deploy with --prune")?;
        }
        has("shop_db", "db")?;
        project.run("NAME=pg shoal up --prune")?.success()?;
        has("shop_pg", "db pg")?;

        let line =
            "sed -i 's/^  pg:/&\\n    x-shoal-gives-up: [rows-prod]/' compose.yaml; STAGE=next NAME=next shoal up";
        project.run(line)?.success()?;
        refused("shoal stack rollback shop", "'x-shoal-gives-up: [rows-next]'")?;
        has("shop_pg", "next")?;
        project.run("sed -i s/rows-prod/rows-next/ compose.yaml; NAME=back shoal up")?.success()?;
        has("shop_pg", "db pg back")?;

        lab.import("127.0.0.1:1/box:1")?;
        std::fs::write(lab.dir("m1")?.join("shop/pair.yaml"), PAIR)?;
        refused(&format!("EXTERNAL=true {DEPLOY} pair.yaml pair"), "'shoal volume create files'")?;
        project.run(&format!("shoal service scale shop_pg=0; {DEPLOY} pair.yaml pair"))?.success()?;
        eventually("web has the file", TIMEOUT, || project.says("shoal exec pair_web.1 cat /d/page", "hello"))?;
        project.run("shoal stack diff --resolve-image never -c pair.yaml pair")?.success().map(drop)
    })
}

#[test]
fn a_moved_project_gets_no_empty_directory_and_an_unwritten_copy_may_move() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        let keys = "<<: *usual, deploy: {update_config: {monitor: 0s}}, volumes: ['./data:/d', './code:/c']";
        let project = Project::new(lab, &format!("\nname: shop\nservices: {{db: {{{keys}}}}}"))?;
        project.run("mkdir code; echo 1 >code/v; shoal up; shoal exec shop_db.1 touch /d/row")?.success()?;
        project.run("mv code src; sed -i s,./code,./src, compose.yaml; shoal up")?.success()?;
        project.run("mkdir deploy; sed s,[.]/,../,g compose.yaml >deploy/compose.yaml")?.success()?;
        for first in ["true", "shoal down"] {
            let said = project.run(&format!("{first}; cd deploy; shoal up"))?.failure(2)?;
            ensure!(said.contains("'x-shoal-gives-up: [shop_dir-data]'"), "{said}");
        }
        project.says("shoal up >&2; shoal exec shop_db.1 ls /d", "row")
    })
}
