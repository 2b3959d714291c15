//! The named scenarios, applications of users, and the page of a failure.

use shardforge_harness::application::Application;
use shardforge_harness::finding::Checker;
use shardforge_harness::named::{FILES, Named};
use shardforge_harness::optional_workloads::Extras;
use shardforge_harness::page::Shown;
use shardforge_harness::scenario::{self, Depth, Run};

fn named(named: Named) -> Run {
    Run { named: Some(named), ..Run::plain(1, Depth::Everything) }
}

#[test]
fn each_scenario_keeps_its_contract() {
    for (name, _) in FILES {
        println!("{name}: {:#?}", crate::smoke::run(named(Named::find(name).unwrap())).summary);
    }
}

#[test]
fn a_contract_fails_without_its_recovery() {
    let without_faults =
        Run { skipped: (0..2).collect(), ..named(Named::find("slow-disk").unwrap()) };
    assert_eq!(scenario::run(&without_faults).unwrap_err().violation.checker, Checker::Contract);
}

#[test]
fn a_backup_under_faults_is_restored() {
    crate::smoke::run(Run {
        extras: Extras::parse("backups,schema,shards").unwrap(),
        ..Run::of(1, Depth::Everything)
    });
}

/// Two statements without a transaction break the invariant only if the node fails between them.
#[test]
fn the_failure_of_an_application_is_shrunk_to_the_fault_that_it_needs() {
    let schema = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT g, 0 FROM generate_series(0, 2) g";
    let faults = r#"faults = [
        { at_ms = 100, for_ms = 100, kind = "slow-disk", nodes = [3] },
        { at_ms = 500, for_ms = 100, kind = "crash", nodes = [2] },
    ]"#;
    let run = |begin: &str| {
        let script = [
            begin,
            "UPDATE t SET n = n + 1 WHERE id = :client_id;",
            "\\sleep 900 ms",
            "UPDATE t SET n = n - 1 WHERE id = :client_id; COMMIT;",
            "\\check SELECT n = 0 FROM t WHERE id = :client_id -- </script>",
        ];
        Run {
            application: Application::parse(schema, &script.join("\n"), 3).ok(),
            ..named(Named::parse(faults).unwrap())
        }
    };
    assert!(crate::smoke::run(run("BEGIN;")).summary.iter().any(|line| line.contains("08006")));
    let shown = Shown::of_failure(&run(""), Checker::Answers);
    assert!(matches!(&shown.schedule[..], [only] if only.contains("loses power")), "{shown}");
    assert!(shown.to_string().contains("a partial change"), "{shown}");
    assert_eq!(shown.html().matches("</script>").count(), 1);
}
