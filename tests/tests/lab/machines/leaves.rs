//! Managers that leave or are reinstalled.

use super::*;

const WEB: (&str, u16) = ("web", 8080);

#[test]
fn slow_reinstalled_managers_and_a_locked_one_that_has_left_count_in_no_majority() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 1 }, |lab| {
        for (host, through) in [("m3", ("m1", M1)), ("m2", ("m1", M1))] {
            replace_disk(lab, host, None)?;
            control(lab, &format!("start {host}"))?;
            join(lab, host, "manager", through)?.success()?;
            says(lab, "m1", "doctor", "HostReplaced")?;
            has_voters(lab, "m1", 3)?;
        }

        shoal(lab, "m1", "cluster update --autolock")?;
        eventually("m3 has locked its log", SETTLE_TIMEOUT, || {
            ensure!(fs::read(lab.data("m3")?.join("raft/key"))?.starts_with(b"shoal locked"));
            Ok(())
        })?;
        control(lab, "kill m3")?;
        control(lab, "start m3")?;
        says(lab, "m3", "node ls", "E-LOCKED")?;
        shoal(lab, "m3", "leave --force")?;
        ensure!(!lab.data("m3")?.join("left").exists() && !lab.data("m3")?.join("raft").exists());
        shoal(lab, "m1", "node promote w1")?;
        control(lab, "power-off m2")?;
        writes(lab, "w1")
    })
}

#[test]
fn the_last_manager_says_what_it_has_and_comes_back_after_a_leave() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        create(lab, "m1", WEB, "w1")?;
        shoal(lab, "m1", "run -d --name precious page idle")?;
        for line in ["init", "leave"] {
            let refused = run(lab, "m1", line)?;
            ensure!(!refused.status.success() && refused.stderr.contains("shoal backup"), "{refused}");
        }
        let left = run(lab, "m1", "leave --force")?;
        ensure!(
            left.status.success() && left.stderr.contains("precious") && left.stderr.contains("leave --undo"),
            "{left}"
        );
        shoal(lab, "m1", "leave --undo")?;
        answers(lab, M1, WEB)?;
        create(lab, "m1", ("beta", 8082), "m1")?;
        answers(lab, W1, ("beta", 8082))?;

        shoal(lab, "m1", "cluster update --autolock")?;
        let backup = lab.dir("m1")?.join("backup").display().to_string();
        shoal(lab, "m1", &format!("backup -o {backup}"))?;
        shoal(lab, "m1", "leave --force")?;
        ensure!(fs::read(lab.data("m1")?.join("left/raft/key"))?.starts_with(b"shoal locked"));
        let restored = run(lab, "m1", &format!("restore {backup}"))?;
        ensure!(restored.status.success() && restored.to_string().contains("the managers are locked"), "{restored}");
        Ok(())
    })
}

#[test]
fn a_log_is_left_when_all_managers_leave_at_once() -> anyhow::Result<()> {
    in_lab(Shape { managers: 2, workers: 0 }, |lab| {
        lab.import("page")?;
        create(lab, "m1", WEB, "m1")?;
        std::thread::scope(|scope| {
            let both = ["m1", "m2"].map(|host| scope.spawn(move || shoal(lab, host, "leave --force")));
            both.into_iter().try_for_each(|one| one.join().expect("it does not panic").map(drop))
        })?;
        ensure!(lab.data("m1")?.join("left/raft").exists() || lab.data("m2")?.join("left/raft").exists());
        Ok(())
    })
}

#[test]
fn a_manager_that_has_forgotten_its_identity_comes_back_with_its_data() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        shoal(lab, "m1", "service create --name db -p 8080:80 --mount source=rows,target=/www/data page serve")?;
        lab.shoal("m1", ["exec", "db.1", "sh", "-c", "echo kept >/www/data/row"])?.success()?;
        control(lab, "stop m1")?;
        let (program, data) = (shoal_tests::built()?, lab.data("m1")?.to_owned());
        lab.exec("m1", [program, "daemon".into(), "--forget".into(), "--data-dir".into(), data])?.success()?;
        control(lab, "start m1")?;
        shoal(lab, "m1", "leave --undo")?;
        let row = eventually("the database answers", SETTLE_TIMEOUT, || get(lab, M1, 8080, "data/row"))?;
        ensure!(row == "kept", "{row}");
        Ok(())
    })
}
