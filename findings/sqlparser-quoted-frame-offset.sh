#!/usr/bin/env bash
# sqlparser 0.63.0, dialect for PostgreSQL: an offset of a window frame that begins with a string is parsed as an interval.
#
# So a cast after the string is a syntax error, and a quoted number becomes an interval. PostgreSQL 15 accepts all four
# forms. Its pg_get_viewdef, and so pg_dump, prints an offset of one day in the second form.
#
# Output seen:
#     RANGE ('1 day'::interval) PRECEDING => RANGE ('1 day'::INTERVAL) PRECEDING
#     RANGE '1 day'::interval PRECEDING => error
#     ROWS '2'::bigint PRECEDING => error
#     ROWS '2' PRECEDING => ROWS INTERVAL '2' PRECEDING
#
# Needs cargo.

set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cargo init -q --name finding --vcs none "$dir"
echo 'sqlparser = "=0.63.0"' >>"$dir/Cargo.toml"
cat >"$dir/src/main.rs" <<'SOURCE'
const START: &str = "SELECT count(*) OVER (ORDER BY now() ";

fn main() {
    for frame in std::io::stdin().lines().map(Result::unwrap) {
        let sql = format!("{START}{frame})");
        let parsed = sqlparser::parser::Parser::parse_sql(&sqlparser::dialect::PostgreSqlDialect {}, &sql);
        let text = parsed.map_or("error".to_owned(), |all| all[0].to_string());
        println!("{frame} => {}", text.trim_start_matches(START).trim_end_matches(')'));
    }
}
SOURCE
sed -n 's/^#     //p' "$0" >"$dir/expected"
cd "$dir"
sed 's/ => .*//' expected | cargo run -q --target-dir target | tee output
diff expected output
