# Lemmy: runs its 140 migrations, and checks the counts that its triggers keep. The server itself is not built.
version=0.17.4
# This downloads and unpacks the crate.
cargo info --quiet "lemmy_db_schema@$version" >/dev/null
crates=("${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"lemmy_db_schema-$version")
for file in "${crates[0]}"/migrations/*/up.sql; do sql --single-transaction -f "$file"; done

sql <<'END'
INSERT INTO instance (id, domain) VALUES (9, 'example.org');
INSERT INTO person (id, name, public_key, instance_id) VALUES (9, 'ann', '', 9);
INSERT INTO community (id, name, title, public_key, instance_id) VALUES (9, 'books', 'Books', '', 9);
INSERT INTO post (id, name, creator_id, community_id) VALUES (9, 'First', 9, 9);
INSERT INTO comment (id, creator_id, post_id, content, path) VALUES (1, 9, 9, 'question', '0.1'), (2, 9, 9, 'answer', '0.1.2'), (3, 9, 9, 'other', '0.3');
INSERT INTO post_like (post_id, person_id, score) VALUES (9, 9, 1);
END
sql -c 'SELECT comments, score, 0 < hot_rank(score, published) FROM post_aggregates' | is '3|1|t'
sql -c "SELECT content FROM comment WHERE path <@ '0.1' ORDER BY path" | is question answer
sql -c 'DELETE FROM person' -c 'SELECT count(*) FROM comment_aggregates' | is 0
