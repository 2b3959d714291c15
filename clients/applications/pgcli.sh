# pgcli: runs a query and backslash commands, and completes names from the catalog.
install_from pypi pgcli==4.7.1

sql <<'END'
CREATE TYPE mood AS ENUM ('calm', 'busy');
CREATE TABLE authors (id serial PRIMARY KEY, name text UNIQUE, mood mood DEFAULT 'calm');
CREATE TABLE books (id int PRIMARY KEY, author int REFERENCES authors, pages int CHECK (pages > 0));
CREATE VIEW long_books AS SELECT id FROM books WHERE pages > 500;
CREATE FUNCTION price(pages int, rate int DEFAULT 2) RETURNS int LANGUAGE sql AS 'SELECT pages * rate';
INSERT INTO authors (name) VALUES ('Ann');
END
export XDG_CONFIG_HOME=$PWD
cli() { pgcli "$DATABASE_URL" -c "$1"; }
cli 'SELECT name, mood, price(21) FROM authors' | has 'Ann +\| calm +\| 42'
cli '\d books' | has 'pages +\| integer' 'books_pkey.*PRIMARY KEY' 'CHECK \(pages > 0\)' 'REFERENCES authors\(id\)'
cli '\dt+' | has 'authors +\| table'
cli '\df' | has 'pages integer, rate integer DEFAULT 2'

# Completion needs a terminal, so the script calls the classes of pgcli.
python - <<'END'
import os

from pgcli.completion_refresher import CompletionRefresher
from pgcli.pgcompleter import PGCompleter
from pgcli.pgexecute import PGExecute
from prompt_toolkit.document import Document

completer, connection = PGCompleter(), PGExecute(dsn=os.environ["DATABASE_URL"])
for refresh in CompletionRefresher.refreshers.values():
    refresh(completer, connection)
for text, expected in {
    "SELECT * FROM long": "long_books",
    "SELECT * FROM books WHERE pa": "pages",
    "SELECT * FROM books JOIN ": "authors ON authors.id = books.author",
    "SELECT pric": "price(pages := , rate := 2)",
    "SELECT 'calm'::mo": "mood",
}.items():
    offered = [completion.text for completion in completer.get_completions(Document(text), None)]
    assert expected in offered, (text, offered)
END
