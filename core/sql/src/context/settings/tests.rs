//! Tests of the settings of a session.

use super::*;
use shardforge_kv::txn::types::Isolation;

impl Settings {
    fn shown(&self, name: &str) -> Result<String, SqlError> {
        self.view(self.hot.modes).show(name)
    }
}

fn set(settings: &mut Settings, name: &str, value: &str) -> Result<(), SqlError> {
    settings.set(name, value, Scope::Session, false)
}

#[test]
fn values_are_shown_in_their_largest_unit() {
    let mut s = Settings::new("postgres");
    for (given, shown) in [("1.5s", "1500ms"), ("90000", "90s"), ("120000", "2min"), ("0", "0")] {
        set(&mut s, "statement_timeout", given).unwrap();
        assert_eq!(s.shown("STATEMENT_TIMEOUT").unwrap(), shown);
    }
    assert_eq!(s.shown("work_mem").unwrap(), "4MB");
    assert_eq!(s.hot().statement_timeout, Duration::ZERO);
}

#[test]
fn bad_values_give_postgresqls_words() {
    let mut s = Settings::new("postgres");
    let text = |result: Result<(), SqlError>| result.unwrap_err().into_fields().message;
    assert_eq!(
        text(set(&mut s, "statement_timeout", "-2")),
        "-2 ms is outside the valid range for parameter \"statement_timeout\" (0 .. 2147483647)"
    );
    assert_eq!(
        text(set(&mut s, "statement_timeout", "abc")),
        "invalid value for parameter \"statement_timeout\": \"abc\""
    );
    assert_eq!(text(set(&mut s, "nosuch", "1")), "unrecognized configuration parameter \"nosuch\"");
    assert_eq!(
        text(set(&mut s, "server_version", "1")),
        "parameter \"server_version\" cannot be changed"
    );
    assert_eq!(
        text(set(&mut s, "TimeZone", "Foo/Bar")),
        "invalid value for parameter \"TimeZone\": \"Foo/Bar\""
    );
}

#[test]
fn rollback_undoes_set_and_commit_ends_set_local() {
    let mut s = Settings::new("postgres");
    s.set("application_name", "a", Scope::Session, true).unwrap();
    s.transaction_ended(false);
    assert_eq!(s.shown("application_name").unwrap(), "");
    s.set("application_name", "b", Scope::Session, true).unwrap();
    s.set("application_name", "c", Scope::Local, true).unwrap();
    assert_eq!(s.shown("application_name").unwrap(), "c");
    s.transaction_ended(true);
    assert_eq!(s.shown("application_name").unwrap(), "b");
}

#[test]
fn start_up_options_are_split_and_unescaped() {
    let mut s = Settings::new("postgres");
    let options = "-c default_transaction_isolation=repeatable\\ read --lock-timeout=5s";
    s.start_up_options(options, Authority { catalog: &Default::default(), database: 0, role: 0 })
        .unwrap();
    assert_eq!(s.hot().modes.isolation(), Isolation::RepeatableRead);
    assert_eq!(s.hot().lock_timeout, Duration::from_secs(5));
    s.set("lock_timeout", "1", Scope::Session, false).unwrap();
    s.reset("lock_timeout", Scope::Session, false).unwrap();
    assert_eq!(s.shown("lock_timeout").unwrap(), "5s");
}
