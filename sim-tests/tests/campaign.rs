//! Runs the program `campaign`. The tests of its failures need a planted bug.

use std::process::Command;

/// Returns the exit code and the standard output.
fn campaign(arguments: &str) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_campaign"));
    let output = command
        .current_dir(env!("CARGO_TARGET_TMPDIR"))
        .args(arguments.split(' '))
        .output()
        .unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

#[cfg(planted)]
#[test]
fn planted_bugs_are_found_or_reported_as_missed() {
    let (code, text) = campaign("bugs B02 B130 --extras light --seeds 1 --ranges 1 --folder bugs");
    assert!(
        code == Some(1) && text.contains("DurableVote") && text.contains("1 of 2 searches"),
        "{text}"
    );
    std::fs::remove_dir_all(std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("bugs"))
        .unwrap();
}

#[cfg(planted)]
#[test]
fn planted_failures_are_grouped_shrunk_replayed_and_not_run_twice() {
    let folder = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("grouped");
    let _ = std::fs::remove_dir_all(&folder);
    let run = "run --bug B02 --extras light,heap,limits --folder grouped --seeds";
    let (code, text) = campaign(&format!("{run} 2"));
    assert!(code == Some(1) && text.contains("2 times DurableVote"), "{text}");
    let after = |start| text.lines().find_map(|line| line.strip_prefix(start)).expect(&text);
    assert!(folder.join(after("Page: grouped/")).is_file());

    let replay = after("To replay it: scripts/campaign.sh ");
    assert!(replay.contains("--skip") && !replay.contains("heap,"), "{replay}");
    let (code, again) = campaign(replay);
    assert!(code == Some(1) && again.contains(after("FAILED: ")), "{again}");

    assert!(campaign(&format!("{run} 3 --no-shrink")).1.contains("3 runs, 3 failed"));
    let journals = folder
        .read_dir()
        .unwrap()
        .flat_map(|entry| std::fs::read_to_string(entry?.path().join("runs.tsv")));
    assert_eq!(String::from_iter(journals).trim().lines().count(), 3);
    std::fs::remove_dir_all(folder).unwrap();
}

#[cfg(planted)]
#[test]
fn planted_failures_survive_a_damaged_journal_or_copy_of_the_program() {
    let folder = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("damaged");
    let _ = std::fs::remove_dir_all(&folder);
    let run = || {
        let (code, text) =
            campaign("run --bug B02 --extras light --no-shrink --folder damaged --seeds 1");
        assert!(code == Some(1) && text.contains("1 times DurableVote"), "{text}");
    };
    run();
    let build =
        folder.read_dir().unwrap().map(|entry| entry.unwrap().path()).find(|path| path.is_dir());
    let [journal, program] =
        ["runs.tsv", "campaign"].map(|name| build.as_ref().unwrap().join(name));
    let damaged = std::fs::read_to_string(&journal).unwrap().replace("failure", "failurd");
    std::fs::write(journal, damaged).unwrap();
    std::fs::write(program, "").unwrap();
    run();
    std::fs::remove_dir_all(folder).unwrap();
}

#[cfg(not(planted))]
#[test]
fn a_build_without_the_bugs_refuses_to_search_for_them() {
    for command in ["bugs", "replay 1 --bug B02"] {
        assert_eq!(campaign(command), (Some(2), String::new()), "{command}");
    }
}

#[test]
fn a_replay_refuses_what_its_run_lacks() {
    for wrong in ["--reset typo", "--skip 99999", "--skip 99999 --json", "--html missing/page.html"]
    {
        assert_eq!(campaign(&format!("replay 1 {wrong}")), (Some(2), String::new()), "{wrong}");
    }
}

#[test]
fn the_model_of_scale_is_repeatable_and_gains_from_cores() {
    let sample = |cores| {
        let (code, text) = campaign(&format!("throughput --cores {cores} --sample-ms 300"));
        assert_eq!(code, Some(0), "{text}");
        serde_json::from_str::<serde_json::Value>(&text).unwrap()
    };
    let one = sample(1);
    let eight = sample(8);
    assert_eq!(eight, sample(8));
    assert!(2 * one["tps"].as_u64().unwrap() < eight["tps"].as_u64().unwrap(), "{one}\n{eight}");
}
