-- The objects of the routine workload. This is the body of a DO block.

-- The amounts of the purses sum to 120. Triggers count the changes and repeat them in the ledger.
CREATE DOMAIN coins AS int CHECK (0 <= VALUE);
CREATE TABLE purses (id int PRIMARY KEY, amount coins, changes int);
CREATE INDEX purses_rich ON purses ((amount * 2)) WHERE 10 < amount;
CREATE INDEX purses_changes ON purses (changes) INCLUDE (amount);
CREATE FUNCTION purses_above(least_amount int) RETURNS TABLE (id int) STABLE LANGUAGE sql AS 'SELECT id FROM purses WHERE least_amount < amount';
CREATE TABLE ledger (id int, amount int, changes int);
CREATE UNIQUE INDEX ledger_key ON ledger (id);
ALTER TABLE ledger ADD PRIMARY KEY USING INDEX ledger_key;
CREATE TABLE receipts (id bigint);
INSERT INTO purses SELECT g, 10, 0 FROM generate_series(0, 11) g;
INSERT INTO ledger SELECT * FROM purses;
CREATE MATERIALIZED VIEW old_purses AS SELECT id, amount FROM purses;

CREATE FUNCTION count_change() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    new.changes := old.changes + 1;
    RETURN new;
END $$;
CREATE TRIGGER count_change BEFORE UPDATE ON purses FOR EACH ROW EXECUTE FUNCTION count_change();

CREATE FUNCTION book() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    UPDATE ledger SET amount = amount + new.amount - old.amount, changes = changes + 1 WHERE id = new.id;
    RETURN NULL;
END $$;
CREATE TRIGGER book AFTER UPDATE ON purses FOR EACH ROW EXECUTE FUNCTION book();

-- Active members have different names. Triggers count the members of each club and copy them to the roster.
CREATE TABLE clubs (id int PRIMARY KEY);
CREATE TABLE members (id bigint PRIMARY KEY, club int REFERENCES clubs ON DELETE CASCADE, name text, active bool);
CREATE UNIQUE INDEX members_name ON members (lower(name)) WHERE active;
CREATE COLLATION folded (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
CREATE INDEX members_folded ON members (name COLLATE folded);
CREATE TABLE roster (id bigint PRIMARY KEY, club int, name text, active bool);
CREATE TABLE club_sizes (club int PRIMARY KEY, size int);

CREATE FUNCTION leave_club() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    UPDATE club_sizes SET size = size - 1 WHERE club = old.club;
    IF tg_op = 'DELETE' THEN RETURN old; END IF;
    RETURN new;
END $$;
CREATE TRIGGER leave_club BEFORE UPDATE OR DELETE ON members FOR EACH ROW EXECUTE FUNCTION leave_club();

CREATE FUNCTION enrol() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    IF tg_op <> 'INSERT' THEN DELETE FROM roster WHERE id = old.id; END IF;
    IF tg_op <> 'DELETE' THEN
        INSERT INTO roster VALUES (new.id, new.club, new.name, new.active);
        INSERT INTO club_sizes VALUES (new.club, 1) ON CONFLICT (club) DO UPDATE SET size = club_sizes.size + 1;
    END IF;
    RETURN NULL;
END $$;
CREATE TRIGGER enrol AFTER INSERT OR UPDATE OR DELETE ON members FOR EACH ROW EXECUTE FUNCTION enrol();

-- Bookings of a court do not overlap, and their tickets differ at the commit.
CREATE TABLE bookings (
    id bigint PRIMARY KEY, court int, hours int4range, ticket int UNIQUE DEFERRABLE INITIALLY DEFERRED,
    EXCLUDE USING gist (court WITH =, hours WITH &&));

-- Eight rows move between the partitions. One partition is detached and attached again.
CREATE TABLE visits (id int, day int, PRIMARY KEY (id, day)) PARTITION BY RANGE (day);
CREATE TABLE early_visits PARTITION OF visits FOR VALUES FROM (0) TO (5);
CREATE TABLE late_visits PARTITION OF visits DEFAULT;
INSERT INTO visits SELECT g, g FROM generate_series(0, 7) g;

-- The marks of the eight dials differ. A turn changes all of them, so a statement that sees a part of one finds two equal marks.
CREATE TABLE dials (id int PRIMARY KEY, mark int);
CREATE INDEX dials_mark ON dials (mark);
INSERT INTO dials SELECT g, g FROM generate_series(0, 7) g;
CREATE FUNCTION marks_differ() RETURNS bool STABLE LANGUAGE sql AS
    'SELECT count(*) = 8 AND count(DISTINCT mark) = 8 FROM dials WHERE mark BETWEEN 0 AND 7';
CREATE FUNCTION mark_before(dial int) RETURNS int STABLE LANGUAGE sql AS 'SELECT mark FROM dials WHERE id = dial';
CREATE FUNCTION mark_now(dial int) RETURNS int LANGUAGE sql AS 'SELECT mark FROM dials WHERE id = dial';
-- At READ COMMITTED its statement takes a new timestamp.
CREATE FUNCTION after_a_read(dial int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN PERFORM FROM dials; RETURN dial; END $$;

-- A queue of six cards with inverted indexes. The first card gets a new key at the end, and leaves a tombstone.
CREATE TABLE cards (place int PRIMARY KEY, tags int[], body jsonb, days int4range);
INSERT INTO cards SELECT g, ARRAY[g % 3, 9], jsonb_build_object('n', g % 2), int4range(g, g + 20) FROM generate_series(0, 5) g;
CREATE INDEX cards_terms ON cards USING gin (tags, body);
CREATE INDEX cards_days ON cards USING gist (days);

-- All letters get new keys at once, and leave enough tombstones for a dead range.
CREATE TABLE letters (place int PRIMARY KEY);
INSERT INTO letters SELECT generate_series(1, 70);
