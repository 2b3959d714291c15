#!/usr/bin/env bash
# Sequelize 6.37.8 with PostgreSQL 15: `drop()` raises a TypeError if a model has an ENUM, although its options are optional.
#
# The table is dropped before the error, and its type remains. With an empty object as the options both are dropped.
#
# Output seen:
#     drop(): TypeError, 0 tables, 1 types
#     drop({}): ok, 0 tables, 0 types
#
# Needs micromamba.

set -euo pipefail
script=$(realpath "$0")
dir=$(mktemp -d)
cd "$dir"
as=()
[[ $EUID != 0 ]] || { chown nobody .; as=(runuser -u nobody --); }
trap '"${as[@]}" env/bin/pg_ctl stop -s -D data -m immediate || true; rm -rf "$dir"' EXIT
micromamba create -q -y -p "$dir/env" -c conda-forge postgresql=15 nodejs=22 >/dev/null
export PATH=$dir/env/bin:$PATH PGPORT=5432
npm install --silent --prefix . sequelize@6.37.8 pg@8.23.1
"${as[@]}" env/bin/initdb -D data -U postgres -A trust --no-sync >/dev/null
"${as[@]}" env/bin/pg_ctl start -s -w -D data -l log -o "-h '' -k $dir"

node --input-type=module <<'SOURCE' | tee output
import { Sequelize } from "sequelize";
const db = new Sequelize("postgres", "postgres", "", { dialect: "postgres", host: process.cwd(), logging: false });
db.define("note", { mood: Sequelize.ENUM("calm") });
const count = async (sql) => (await db.query(sql))[0].length;
for (const options of [undefined, {}]) {
  await db.sync();
  const result = await db.drop(options).then(() => "ok", (error) => error.name);
  console.log(`drop(${options ? "{}" : ""}): ${result}, ${await count("table pg_stat_user_tables")} tables, ${await count("table pg_enum")} types`);
}
await db.close();
SOURCE
sed -n 's/^#     //p' "$script" | diff - output
