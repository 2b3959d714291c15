#!/usr/bin/env bash
# sqlparser 0.63.0, dialect for PostgreSQL: two forms that common clients send are syntax errors, and a third changes its meaning.
#
# Django puts the operands of a UNION in a scalar subquery in parentheses. vacuumdb qualifies the operator before ANY.
# 0x1F is an integer since PostgreSQL 16, but gets the same tree as the bit string X'1F'.
#
# Output seen:
#     SELECT (SELECT 1 UNION (SELECT 1)): SELECT (SELECT 1 UNION (SELECT 1))
#     SELECT ((SELECT 1) UNION (SELECT 1)): error
#     SELECT 1 OPERATOR(pg_catalog.=) ANY (ARRAY[1]): error
#     SELECT 0x1F: SELECT X'1F'
#
# Needs cargo.

set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cargo init -q --name finding --vcs none "$dir"
echo 'sqlparser = "=0.63.0"' >>"$dir/Cargo.toml"
cat >"$dir/src/main.rs" <<'SOURCE'
fn main() {
    for sql in std::io::stdin().lines().map(Result::unwrap) {
        let parsed = sqlparser::parser::Parser::parse_sql(&sqlparser::dialect::PostgreSqlDialect {}, &sql);
        println!("{sql}: {}", parsed.map_or("error".to_owned(), |all| all[0].to_string()));
    }
}
SOURCE
sed -n 's/^#     //p' "$0" >"$dir/expected"
cd "$dir"
cut -d : -f 1 expected | cargo run -q --target-dir target | tee output
diff expected output
