-- The statements with which commit 93bade2 has written 6.tar.gz.
ALTER DATABASE postgres SET TimeZone = 'Asia/Tokyo';
CREATE SCHEMA app;
SET search_path = app;
CREATE TYPE phase AS ENUM ('draft', 'sent', 'lost');
CREATE SEQUENCE ticket;
CREATE FUNCTION twice(bigint) RETURNS bigint LANGUAGE sql IMMUTABLE AS 'SELECT $1 * 2';
CREATE FUNCTION size(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT $1';
CREATE FUNCTION size(text) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT length($1)';
CREATE FUNCTION label(p phase DEFAULT 'sent', n bigint DEFAULT twice(4)) RETURNS text LANGUAGE sql AS $$ SELECT p || ' ' || n $$;
CREATE DOMAIN short AS varchar DEFAULT 'x' CHECK (length(value) < 3);
CREATE TABLE letter (
    id serial PRIMARY KEY, gone int, mail varchar, phase phase DEFAULT 'draft', no bigint DEFAULT nextval('ticket'), code short,
    at timestamptz DEFAULT '2025-01-01 00:00' CONSTRAINT recent CHECK (at >= '2025-01-01 00:00'), made timestamptz DEFAULT 'now',
    doubled bigint GENERATED ALWAYS AS (twice(id)) STORED, note text DEFAULT label(),
    CONSTRAINT sendable CHECK (phase <> 'sent' OR size(id) > 0));
CREATE UNIQUE INDEX one_mail ON letter (lower(mail));
CREATE UNIQUE INDEX one_sent ON letter (twice(id / 100)) WHERE phase = 'sent';
CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER guard BEFORE INSERT ON letter FOR EACH ROW WHEN (new.phase = 'lost' AND twice(new.id) > 0) EXECUTE FUNCTION skip();
CREATE VIEW outgoing AS SELECT l.id, twice(id) AS two, mail, 'lost'::phase AS p FROM letter l WHERE phase = 'sent' AND at >= '2025-01-02';
CREATE VIEW above AS SELECT two, p, nextval('ticket') AS no FROM outgoing;
CREATE MATERIALIZED VIEW summary AS SELECT sum(two) AS total FROM outgoing;
CREATE ROLE reader;
GRANT USAGE ON SCHEMA app TO reader;
GRANT SELECT ON letter TO reader;
ALTER TABLE letter ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON letter USING (phase = 'sent' AND code::short IS NOT NULL AND EXISTS (SELECT twice(id)));
ALTER TABLE letter DROP COLUMN gone;
ALTER TABLE letter RENAME COLUMN mail TO email;
INSERT INTO letter (email) VALUES ('A@x');
INSERT INTO letter (email, phase, at) VALUES ('b@x', 'sent', '2025-01-01 20:00+00');
-- This view cannot be bound any more.
CREATE TYPE color AS ENUM ('red');
CREATE VIEW broken AS SELECT 'red'::color AS c;
ALTER TYPE color RENAME VALUE 'red' TO 'green';
