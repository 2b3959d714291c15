//! Tests of the whole parser: statements of real clients, errors and their positions, limits.

use crate::ast::{ExprKind, LockingClause, SelectItem, SetBody, Statement};
use crate::parse_expression;
use crate::plpgsql::parse_plpgsql;
use crate::{parse, parse_one};
use shardforge_base::error::SqlError;
use shardforge_base::keyword::{KeywordCategory, SqlKeyword};
use shardforge_base::{limit, work};

const PSQL: &str = include_str!("../../tests/data/sql/psql15.sql");
const PGBENCH: &str = include_str!("../../tests/data/sql/pgbench15.sql");
const SYSBENCH: &str = include_str!("../../tests/data/sql/sysbench.sql");

fn error(text: &str) -> SqlError {
    match parse(text) {
        Ok(parsed) => panic!("{text}: parsed as {parsed:?}"),
        Err(error) => error,
    }
}

/// Returns SQLSTATE, position and message of an error in one line.
fn error_line(text: &str) -> String {
    let error = error(text);
    let position = error.position.map_or_else(|| "-".to_owned(), |at| at.to_string());
    format!("{} {} {}", error.state, position, error.message)
}

fn statements(file: &str) -> impl Iterator<Item = &str> {
    file.split("\n;\n").map(str::trim).filter(|text| !text.is_empty())
}

#[test]
fn statements_of_psql_pgbench_and_sysbench_parse() {
    let mut count = 0;
    for text in [PSQL, PGBENCH, SYSBENCH].into_iter().flat_map(statements) {
        let parsed = parse(text).unwrap_or_else(|error| panic!("{text}\n{error:?}"));
        assert_eq!(parsed.len(), 1, "{text}");
        count += 1;
    }
    assert!(100 < count, "only {count} statements were read");
}

/// Returns the debug form of a tree, without positions and ONLY.
fn without_places(tree: &impl std::fmt::Debug) -> String {
    let shown = format!("{tree:?}").replace("only: true", "only: false");
    shown
        .replace("body_offset: Some(", "position: ")
        .split("position: ")
        .map(|part| part.trim_start_matches(|c: char| c.is_ascii_digit()))
        .collect()
}

/// Checks that both texts parse completely and, except for positions and ONLY, to the same tree.
fn same(one: &str, other: &str) {
    let tree = |text| {
        let Ok(Some(parsed)) = parse_one(text) else { panic!("{text}") };
        assert_eq!(parsed.range, 0..text.len(), "{text}");
        without_places(&parsed.statement)
    };
    assert_eq!(tree(one), tree(other));
}

#[test]
fn table_command_is_select_star() {
    same("table t", "select * from t");
    same("table a.\"T\" order by 1 limit 2", "select * from a.\"T\" order by 1 limit 2");
    same("table t union all table u", "select * from t union all select * from u");
    same("(table t)", "(select * from t)");
    same("with x as (table t) table x", "with x as (select * from t) select * from x");
    same("insert into u table t", "insert into u select * from t");
    same("insert into s.u as x table t", "insert into s.u as x select * from t");
    // After any other name, TABLE is a name as well.
    same("select a table, b.c table from t", "select a \"table\", b.c \"table\" from t");
    assert_eq!(error_line("select a from t table"), "42601 17 syntax error at or near \"table\"");
    same("select * from (table t) s", "select * from (select * from t) s");
    same("explain table t", "explain select * from t");
}

#[test]
fn only_sets_a_flag() {
    let tree = format!("{:?}", parse("update only t set a = 1 from u, only (s.v)").unwrap());
    assert_eq!(tree.matches("only: true").count(), 2);
    same("select * from only t", "select * from t");
    same("select * from only (s.t) x", "select * from s.t x");
    same(
        "select * from a, only b, only (c) join only d on a = b",
        "select * from a, b, c join d on a = b",
    );
    same("select (select 1 from only t) from only u", "select (select 1 from t) from u");
    same("update only t set a = 1 from only u", "update t set a = 1 from u");
    same("delete from only t using u, only v", "delete from t using u, v");
    same("table only t", "table t");
    same("table only (t) limit 1", "table t limit 1");
    same("select 1 from only t for update", "select 1 from t for update");
    same("select 1 as only from t fetch first row only", "select 1 \"only\" from t limit 1");
    assert_eq!(error_line("select * from only"), "42601 19 syntax error at end of input");
    assert_eq!(error_line("select * from only (t"), "42601 22 syntax error at end of input");
    assert_eq!(
        error_line("select * from t where only b"),
        "42601 23 syntax error at or near \"only\""
    );
    assert_eq!(error_line("select a, only b from t"), "42601 11 syntax error at or near \"only\"");
    let distinct = "select a is distinct from only (b)";
    assert_eq!(error_line(distinct), "42601 27 syntax error at or near \"only\"");
    assert_eq!(error_line("select Only(b) from t"), "42601 8 syntax error at or near \"Only\"");
    same("select \"only\"(b), s.only(b)", "select \"only\" (b), s.\"only\"(b)");
}

#[test]
fn any_type_name_can_precede_a_string() {
    same("select inet '::1', a", "select cast('::1' as inet), a");
    same("select 1 where a = \"T\" 'x'", "select 1 where a = cast('x' as \"T\")");
}

#[test]
fn locking_clauses_have_a_strength_and_tables() {
    let clauses = |sql: &str| {
        let statement = parse(sql).unwrap().remove(0).statement;
        let Statement::Query(query) = statement else { panic!("{statement:?}") };
        let clause = |lock: &LockingClause| {
            let tables: Vec<&str> = lock.of.iter().map(|name| name.text.as_str()).collect();
            format!("{} {} {:?}", lock.strength.clause(), tables.join(","), lock.wait)
        };
        query.locking.iter().map(clause).collect::<Vec<_>>().join("; ")
    };
    for (sql, expected) in [
        ("select 1 from t for no key update", "FOR NO KEY UPDATE  Wait"),
        ("select 1 from t for key share of t nowait", "FOR KEY SHARE t NoWait"),
        ("select 1 from t, u for update of t, u skip locked", "FOR UPDATE t,u SkipLocked"),
        (
            "select 1 from t, u for share of t for update of \"U\"",
            "FOR SHARE t Wait; FOR UPDATE U Wait",
        ),
    ] {
        assert_eq!(clauses(sql), expected, "{sql}");
    }
    assert_eq!(
        error_line("select 1 from t for key update"),
        "42601 25 syntax error at or near \"update\""
    );
}

#[test]
fn syntax_errors_have_postgresqls_text_and_position() {
    assert_eq!(error_line("selct 1"), "42601 1 syntax error at or near \"selct\"");
    assert_eq!(error_line("select 1 +"), "42601 11 syntax error at end of input");
    assert_eq!(error_line("select 1 +; select 2"), "42601 11 syntax error at or near \";\"");
    assert_eq!(error_line("select (1"), "42601 10 syntax error at end of input");
    assert_eq!(error_line("select * from t where"), "42601 22 syntax error at end of input");
    assert_eq!(error_line("select * from t wher a = 1"), "42601 22 syntax error at or near \"a\"");
    assert_eq!(error_line("select 'äö' from from"), "42601 18 syntax error at or near \"from\"");
    assert_eq!(error_line("create table t (a int,)"), "42601 23 syntax error at or near \")\"");
    assert_eq!(error_line("insert into t values (1"), "42601 24 syntax error at end of input");
    assert_eq!(error_line("table"), "42601 6 syntax error at end of input");
    assert_eq!(error_line("table t where a"), "42601 9 syntax error at or near \"where\"");
    assert_eq!(error_line("table t, u"), "42601 8 syntax error at or near \",\"");
    assert_eq!(error_line("set x"), "42601 6 syntax error at end of input");
    assert_eq!(error_line("commit now"), "42601 8 syntax error at or near \"now\"");
    assert_eq!(error_line("select 'abc"), "42601 8 unterminated quoted string at or near \"'abc\"");
    assert_eq!(
        error_line("select \"abc"),
        "42601 8 unterminated quoted identifier at or near \"\"abc\""
    );
    assert_eq!(error_line("select /* a"), "42601 8 unterminated /* comment at or near \"/* a\"");
    assert_eq!(
        error_line("select $$a"),
        "42601 8 unterminated dollar-quoted string at or near \"$$a\""
    );
    assert_eq!(
        error_line("select 12ab"),
        "42601 8 trailing junk after numeric literal at or near \"12ab\""
    );
    assert_eq!(error_line("select 1 a 'b'"), "42601 12 syntax error at or near \"'b'\"");
    assert_eq!(error_line("select ? from t"), "42601 10 syntax error at or near \"from\"");
    assert_eq!(error_line("select a from@ t"), "42601 14 syntax error at or near \"@\"");
    assert_eq!(error_line("select a from @s.t"), "42601 15 syntax error at or near \"@\"");
    assert_eq!(error_line("select a from 't'"), "42601 15 syntax error at or near \"'t'\"");
}

#[test]
fn unsupported_features_are_errors_with_a_position() {
    for (text, position) in [
        ("load 'x'", Some(1)),
        ("select 'a'||/* c */'b'", Some(11)),
        ("create rule v", Some(8)),
        ("copy t from '/etc/passwd'", Some(13)),
    ] {
        let error = error(text);
        assert_eq!((error.state.as_str(), error.position), ("0A000", position), "{text}: {error}");
    }
}

#[test]
fn depth_and_length_are_bounded() {
    let state = |text: &str| error(text).state.as_str().to_owned();
    let nested = |depth: usize| format!("select {}1{}", "(".repeat(depth), ")".repeat(depth));
    assert!(parse(&nested(limit::NESTING_MAX)).is_ok());
    assert_eq!(state(&nested(limit::NESTING_MAX + 1)), "54001");
    assert_eq!(state(&nested(10_000)), "54001");
    let queries =
        |depth: usize| format!("{}select 1{}", "select (".repeat(depth), ")".repeat(depth));
    assert!(parse(&queries(limit::NESTING_MAX)).is_ok());
    assert_eq!(state(&queries(limit::NESTING_MAX + 1)), "54001");

    let sum = |count: usize| format!("select 1{}", "+1".repeat(count));
    assert!(parse(&sum(crate::depth::OPERATOR_DEPTH_MAX)).is_ok());
    assert_eq!(state(&sum(crate::depth::OPERATOR_DEPTH_MAX + 1)), "54001");
    assert_eq!(state(&sum(500_000)), "54001");
    assert_eq!(state(&sum(limit::STATEMENT_TOKENS_MAX / 2)), "54000");
    assert_eq!(state(&format!("select {}true", "not ".repeat(10_000))), "54001");
    assert_eq!(state(&format!("select {}1", "- ".repeat(10_000))), "54001");
    assert_eq!(state(&format!("select 1{}", "::int".repeat(10_000))), "54001");
    assert_eq!(state(&format!("select {}1", "case when ".repeat(10_000))), "54001");

    let chain = |count: usize| format!("select a = 0{}", " or a = 1".repeat(count));
    assert!(parse(&chain(6_000)).is_ok());

    let long = |bytes: usize| format!("select '{}'", " ".repeat(bytes - 9));
    assert_eq!(state(&" ".repeat(limit::STATEMENT_TOKENS_MAX + 1)), "54000");
    assert!(parse(&long(limit::STATEMENT_BYTES_MAX)).is_ok());
    assert_eq!(state(&long(limit::STATEMENT_BYTES_MAX + 1)), "54000");
}

#[test]
fn long_lists_are_not_deep() {
    let values = format!("insert into t values (0, '', -1){}", ", (1, 'x', -2)".repeat(10_000));
    assert!(parse(&values).is_ok());
    let list = format!("select 1 where a in (0{})", ", -1 + 2".repeat(20_000));
    assert!(parse(&list).is_ok());
}

#[test]
fn or_chains_become_flat() {
    let text = format!("select a = 0{}", " or a = 1".repeat(99));
    let parsed = parse_one(&text).unwrap().unwrap();
    let Statement::Query(query) = parsed.statement else { panic!("not a query") };
    let SetBody::Select(select) = query.body else { panic!("not a select") };
    let [SelectItem::Expr { expr, .. }] = select.items.as_slice() else { panic!("not one item") };
    let ExprKind::Or(items) = &expr.kind else { panic!("not an OR: {expr:?}") };
    assert_eq!(items.len(), 100);
}

#[test]
fn operators_and_columns_have_positions() {
    let parsed = parse_one("select 1 + ((-b)) from t").unwrap().unwrap();
    let Statement::Query(query) = parsed.statement else { panic!("not a query") };
    let SetBody::Select(select) = query.body else { panic!("not a select") };
    let [SelectItem::Expr { expr, .. }] = select.items.as_slice() else { panic!("not one item") };
    assert_eq!(expr.position, 10);
    let ExprKind::Binary { op, left, right } = &expr.kind else { panic!("{expr:?}") };
    assert_eq!((op.as_str(), left.position, right.position), ("+", 8, 14));
}

#[test]
fn statements_have_the_range_of_their_text() {
    let text = " begin ; select 'a;b' ;; -- c ; d\n commit";
    let parsed = parse(text).unwrap();
    let texts: Vec<&str> = parsed.iter().map(|p| &text[p.range.clone()]).collect();
    assert_eq!(texts, ["begin", "select 'a;b'", "commit"]);
    assert!(parse(" ; -- nothing\n;").unwrap().is_empty());
    assert_eq!(parse_one("select 1; select 2").unwrap_err().state.as_str(), "42601");
}

/// Each statement parses to a tree whose debug form contains the fragment.
#[test]
fn forms_of_statements() {
    for (text, fragment) in [
        ("copy t (a, b) from stdin with (format csv, freeze on, null 'N')", "format: Csv"),
        (
            "copy t from stdin with csv header delimiter ';'",
            "delimiter: 59, null: \"\", header: true",
        ),
        ("copy t from stdin with (freeze on)", "freeze: true"),
        ("copy (select 1) to stdout", "from_stdin: false"),
        ("set x to a, 'B', 3", "value: Some(\"a, B, 3\")"),
        ("set local statement_timeout = -1", "scope: Local"),
        ("set time zone 'UTC'", "name: \"timezone\", value: Some(\"UTC\")"),
        (
            "set session characteristics as transaction isolation level read committed",
            "SetSessionTransaction(TransactionModes { isolation: Some(ReadCommitted)",
        ),
        ("start transaction isolation level repeatable read, read only", "read_only: Some(true)"),
        ("begin transaction read write", "read_only: Some(false)"),
        ("savepoint \"A\"", "Savepoint(Name { text: \"A\""),
        ("release savepoint", "Release(Name { text: \"savepoint\""),
        ("release savepoint a", "Release(Name { text: \"a\""),
        ("rollback work to savepoint A", "RollbackTo(Name { text: \"a\""),
        ("set constraints a, s.b deferred", "deferred: true"),
        ("show transaction isolation level", "Show(\"transaction_isolation\")"),
        ("reset all", "Reset(None)"),
        ("explain (analyze, costs off) select 1", "analyze: true, verbose: false, costs: false"),
        ("explain (select 1)", "analyze: false"),
        ("vacuum analyze pgbench_accounts", "analyze: true"),
        ("vacuum (full, verbose off) t", "full: true"),
        ("truncate table a, b restart identity cascade", "restart_identity: true, cascade: true"),
        ("drop table if exists a, s.b cascade", "if_exists: true, cascade: true"),
        ("create unique index if not exists i on t (a desc nulls last, b)", "descending: true"),
        ("create sequence s as int increment by -2 start 5 no cycle", "increment: Some(-2)"),
        (
            "create table if not exists t (a bigserial primary key, b timestamp with time zone default now() not null, \
             c double precision, d numeric(10, 2)[], constraint u unique (a, b)) with (fillfactor=70, shard_key='a') tablespace pg_default",
            "\"timestamptz\"",
        ),
        ("prepare p (int, text) as select $1, $2", "types: [TypeName"),
        ("execute p (1, 'a' || 'b')", "Execute"),
        ("deallocate all", "Deallocate(None)"),
        ("discard all", "Discard(All)"),
        ("unlisten *", "Unlisten(None)"),
        ("notify Jobs, E'a\\'b'", "payload: \"a'b\""),
        ("alter user u with password 'x'", "password: Some(Some(\"x\"))"),
        ("insert into t default values returning *", "Defaults"),
        ("insert into t (a, b) values (default, 1)", "kind: Default"),
        ("update t as x set a = a + 1, b = default where x.a = any ($1) returning a", "AnyAll"),
        ("delete from t using u where t.a = u.a", "using: [Table"),
        (
            "select distinct on (a) a, b as \"B\" from t order by a desc nulls last limit 5 offset 2",
            "On([",
        ),
        ("select a from t fetch first row only", "limit: Some("),
        ("select a from t for update skip locked", "wait: SkipLocked"),
        (
            "select count(distinct a) filter (where b), sum(b) from t group by c having count(*) > 1",
            "distinct: true",
        ),
        ("select * from a natural join b full join c using (x, y) cross join d", "kind: Full"),
        ("select x from generate_series(1, 10) with ordinality as g(x, n)", "ordinality: true"),
        ("select * from unnest(array[1,2]) u", "Array(["),
        ("select a from t union all select b from u union values (1)", "op: Union, all: false"),
        ("with a as (select 1), b(x) as (values (2)) select * from a, b", "Cte"),
        (
            "select extract(epoch from now()), substring('a' from 1 for 2), trim(leading 'x' from 'y'), position('a' in 'b')",
            "\"position\"",
        ),
        (
            "select date '2020-01-01', '1'::int4, cast(a as varchar(3)), interval '1 day'",
            "\"interval\"",
        ),
        (
            "select a not between 1 and 2, b is not distinct from c, d not like 'x' escape '!', e similar to 'f'",
            "SimilarTo",
        ),
        (
            "select case a when 1 then 'x' else 'y' end, (1, 2) = row(1, 2), a[1], array(select 1)",
            "ArrayQuery",
        ),
        (
            "select a operator(pg_catalog.~) '^(x)$' collate pg_catalog.default from t",
            "op: \"pg_catalog.~\"",
        ),
        ("select e'a\\nb', $q$it's$q$, current_date, current_user", "bare: true"),
        ("select exists (select 1), not exists (select 2), a in (select 3)", "InQuery"),
    ] {
        let parsed = parse(text).unwrap_or_else(|error| panic!("{text}: {error:?}"));
        let shown = format!("{:?}", parsed[0].statement);
        assert!(shown.contains(fragment), "{text}\nlacks {fragment}\n{shown}");
    }
}

#[test]
fn names_are_folded_and_cut() {
    let long = "X".repeat(80);
    let text = format!("select Ab, \"Cd\" from {long}");
    let shown = format!("{:?}", parse(&text).unwrap());
    assert!(shown.contains("\"ab\"") && shown.contains("\"Cd\""), "{shown}");
    assert!(shown.contains(&format!("\"{}\"", "x".repeat(63))), "{shown}");
}

#[test]
fn operators_have_postgresqls_precedences() {
    for (plain, grouped) in [
        ("-2 ^ 2 ^ 3", "((-2) ^ 2) ^ 3"),
        ("@ a + b || c", "(@ (a + b)) || c"),
        ("a = b ~ c is null", "(a = (b ~ c)) is null"),
        ("a * not b = c and d", "(a * (not (b = c))) and d"),
        ("-a::text collate c at time zone z", "((-(a::text)) collate c) at time zone z"),
        ("a between b < c and d = e", "(a between (b < c) and d) = e"),
        ("a isnull + b operator(*) c", "((a is null) + b) * c"),
        ("a>=-1 or a*<b or (a)._b", "a >= (-1) or a operator(*<) b or (a).\"_b\""),
    ] {
        same(&format!("select {plain}"), &format!("select {grouped}"));
    }
}

#[test]
fn forms_that_postgresql_refuses_are_invalid_in_stored_texts_too() {
    for text in
        ["a < b = c", "a = b == c = d", "f(a)[1]", "left + 1", "a between b at time zone z and c"]
    {
        assert_eq!(parse_expression(text).unwrap_err().state.as_str(), "42601", "{text}");
        assert_eq!(error(&format!("select {text}")).state.as_str(), "42601", "{text}");
    }
}

/// PostgreSQL parses each line of `names.sql` with each unreserved keyword in place of `zzz`.
#[test]
fn every_unreserved_keyword_is_each_kind_of_name() {
    let tree = |text: &str| match parse_one(text) {
        Ok(parsed) => without_places(&parsed.unwrap().statement),
        Err(error) => panic!("{text}: {error:?}"),
    };
    let words: Vec<_> = SqlKeyword::ALL
        .iter()
        .filter(|word| word.category == KeywordCategory::Unreserved)
        .map(|word| word.text)
        .collect();
    assert_eq!(words.len(), 309);
    for line in include_str!("names.sql").lines() {
        let expected = tree(line);
        // The last ones are keywords only in sqlparser.
        for word in words.iter().chain(&["top", "minus", "xor", "qualify", "struct"]) {
            let text = line.replace("zzz", word);
            // In RETURNING, `old` and `new` may also name a version of the row.
            let version = format!(
                "ReturnedVersion {{ name: Name {{ text: {word:?},  }}, is_new: {}, is_given: false }}",
                *word == "new"
            );
            assert_eq!(tree(&text).replace(&version, ""), expected.replace("zzz", word), "{text}");
        }
    }
    for word in SqlKeyword::ALL.iter().map(|word| word.text) {
        let quoted = format!("select t.\"{word}\" as \"{word}\"");
        same(&quoted.replace('"', ""), &quoted);
        // As in PostgreSQL, `operator(` begins an operator in an expression.
        if word != "operator" && words.contains(&word) {
            same(&format!("select {word}(1)"), &format!("select \"{word}\"(1)"));
        }
        if !SqlKeyword::needs_as(word) && words.contains(&word) {
            same(&format!("select t.{word} {word}"), &quoted);
        }
    }
}

#[test]
fn the_charged_work_is_linear_in_the_length_of_the_text() {
    for (start, item, end) in [
        ("create table t (a int", ", b int default 1 + 2 check (b > 0)", ")"),
        ("select 1", ", ((((select 1))) union select 2)", ""),
        ("update t set a = 1", ", b[1] = 2", ""),
    ] {
        let [half, whole] = [2, 1].map(|part| {
            let items = item.repeat(((1 << 20) - 64) / item.len() / part);
            let before = work::total();
            parse(&[start, &items, end].concat()).unwrap();
            work::total() - before
        });
        assert!(50_000 < half && whole < 2 * half + 100, "{item}: {half}, {whole}");
    }
    let copies = format!("update t set (a{}) = (table u)", ", a".repeat(100_000));
    assert_eq!(error(&copies).state.as_str(), "53200");
}

#[test]
fn the_sql_in_a_routine_ends_at_the_words_of_plpgsql() {
    let body = "begin for i in 1.._n by 2 loop select into _n a from t order by b; end loop; end";
    let sites = parse_plpgsql(body, "f", &["_n"]).unwrap().sites;
    let expected = parse("select 1; select _n; select 2; select a from t order by b").unwrap();
    assert!(sites.iter().map(|site| &site.statement).eq(expected.iter().map(|one| &one.statement)));
}

mod hostile {
    use proptest::prelude::*;

    proptest! {
        /// Any text leads to statements or an error, without a panic.
        #[test]
        fn any_text_is_parsed_without_panic(text in "\\PC{0,60}") {
            let _ = super::parse(&text);
        }

        /// Any sequence of SQL words leads to statements or an error, without a panic.
        #[test]
        fn any_words_are_parsed_without_panic(words in proptest::collection::vec(proptest::sample::select(vec![
            "select", "from", "where", "(", ")", ",", "a", "1", "'x'", "and", "or", "not", "in",
            "case", "when", "then", "end", "union", "order", "by", "group", "insert", "into",
            "values", "update", "set", "=", "delete", "copy", "stdin", "create", "table", "index",
            "on", "*", "::", "int", "[", "]", "array", "null", "is", "like", "between", "exists",
            "join", "left", "using", "limit", "with", "as", "$1", ";", ".", "-", "interval",
        ]), 0..25)) {
            let text = words.join(" ");
            let _ = super::parse(&text);
        }
    }
}
