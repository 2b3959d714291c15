CREATE TYPE mood AS ENUM ('calm', 'loud');
CREATE TABLE notes (id serial PRIMARY KEY, title text NOT NULL UNIQUE, tags text[] NOT NULL DEFAULT '{}');
