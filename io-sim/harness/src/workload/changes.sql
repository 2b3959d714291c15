CREATE TABLE feed (id int PRIMARY KEY, word text, pad text);
ALTER TABLE feed REPLICA IDENTITY FULL;
CREATE PUBLICATION feed FOR TABLE feed;
CREATE TABLE feed_log (word int8);
CREATE PUBLICATION feed_log FOR TABLE feed_log;
CREATE TABLE feed_copies (lsn pg_lsn, words text[]);

-- Applies the changes since the last copy up to its own snapshot. Returns what is wrong.
CREATE FUNCTION feed_consume() RETURNS SETOF text LANGUAGE plpgsql AS $$
DECLARE
    present feed_copies; kept feed_copies; message record; named text[]; kind text; wrong text[];
    passed pg_lsn := '0/0';
    confirmed pg_lsn := (SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = 'feed');
BEGIN
    IF confirmed IS NULL THEN
        PERFORM pg_create_logical_replication_slot('feed', 'pgoutput');
        RETURN;
    END IF;
    SELECT * INTO kept FROM feed_copies ORDER BY lsn DESC LIMIT 1;
    SELECT overlay(pg_export_snapshot() PLACING '/' FROM 9 FOR 0)::pg_lsn, ARRAY(SELECT word FROM feed ORDER BY 1) INTO present;
    FOR message IN SELECT * FROM pg_logical_slot_peek_binary_changes('feed', present.lsn, NULL, 'proto_version', '1', 'publication_names', 'feed') LOOP
        kind := chr(get_byte(message.data, 0));
        CONTINUE WHEN kind IN ('B', 'R') OR kept.lsn IS NULL OR message.lsn <= kept.lsn;
        named := ARRAY(SELECT m[1] FROM regexp_matches(encode(message.data, 'escape'), '<word [0-9 ]+>', 'g') m);
        IF message.lsn <= passed OR kind IN ('U', 'D') AND named[1] <> ALL (kept.words) THEN
            wrong := wrong || format('%s of %s at %s', kind, named, message.lsn);
        END IF;
        passed := message.lsn;
        kept.words := CASE kind WHEN 'T' THEN '{}' WHEN 'I' THEN kept.words || named ELSE array_remove(kept.words, named[1]) || named[2:] END;
    END LOOP;
    -- Another client may have moved the slot past this copy.
    IF coalesce(kept.lsn, present.lsn) < (SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = 'feed') THEN
        RETURN;
    END IF;
    IF kept.lsn IS NOT NULL AND present.words <> ARRAY(SELECT unnest(kept.words) ORDER BY 1) THEN
        wrong := wrong || format('the copy %s differs from %s', kept, present);
    END IF;
    RETURN QUERY SELECT unnest(wrong);
    INSERT INTO feed_copies SELECT present.* WHERE wrong IS NULL;
EXCEPTION WHEN object_in_use OR duplicate_object THEN NULL;
END $$;

CREATE FUNCTION feed_confirm() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_replication_slot_advance('feed', (SELECT max(lsn) FROM feed_copies));
EXCEPTION WHEN object_in_use OR object_not_in_prerequisite_state THEN NULL;
END $$;
