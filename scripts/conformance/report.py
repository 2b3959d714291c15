"""Writes docs/reference/conformance.md from a run of the regression files."""

import re
import textwrap
from pathlib import Path

PAGE = Path(__file__).parents[2] / "docs/reference/conformance.md"
TEXT = """\
# Conformance with PostgreSQL 15

`scripts/e2e/conformance.sh --update` writes this page from a run of PostgreSQL's regression files.
**{equal:,} of {total:,} statements ({share:.1f} %)** have the expected output. Messages, hints and positions count, too.
The lists contain only what these files use. [SQL](sql.md) describes each feature.

This command shows the differences of one file:

```sh
SHARDFORGE_BIN=target/release/shardforge scripts/e2e/conformance.sh --show test_setup join
```

## Files without a difference

{same}

## Files with differences

| file | different | of |
|---|---:|---:|
{different}

## Files that do not run

{excluded}

## Refused

PostgreSQL runs these, and ShardForge answers with 0A000.

{refused}

## Missing functions

At least one form of each of these functions is missing.

{functions}
"""


class Gaps:
    """What the server lacks, by its errors for statements that PostgreSQL runs."""

    def __init__(self, folder):
        scripts = "".join(path.read_text("latin-1").lower() for path in folder.glob("sql/*.sql"))
        self.of_tests = set(re.findall(r"(?:(?:create|replace)\s+(?:function|aggregate|type|domain)|rename to|multirange_type_name\s*=)\s*(?:\w+\.)?(\w+)", scripts))
        self.of_tests |= {name.replace("range", "multirange") for name in self.of_tests}
        self.refused, self.functions = set(), set()

    def add(self, expected, actual):
        """Adds the lines of output of one statement."""
        if any(line.startswith("ERROR:") for line in expected):
            return
        for line in actual:
            if refused := re.fullmatch(r"ERROR:  (.*) is not supported", line):
                text = refused[1].encode("latin-1").decode(errors="replace")
                # The names of the tests' objects mean nothing to a reader.
                self.refused.add(re.sub(r'"[^"]*"|(?:(?<=contains type )|(?<=that table )|(?<=that type )|(?<=key of type ))\S+', "…", text))
            elif missing := re.match(r"ERROR:  function (?:pg_catalog\.)?(\w+)\(.*does not exist", line):
                self.functions |= {missing[1]} - self.of_tests


def listed(names):
    return textwrap.fill(", ".join(f"`{name}`" for name in sorted(names)), 140)


def write(counts, gaps, excluded):
    """`counts` has the numbers of equal statements and of all statements by file, and `excluded` the other files by feature."""
    equal, total = map(sum, zip(*counts.values()))
    different = sorted((own[0] - own[1], name, own[1]) for name, own in counts.items() if own[0] < own[1])
    parts = {
        "same": listed(name for name, own in counts.items() if 0 < own[0] == own[1]),
        "different": "\n".join(f"| `{name}` | {-count} | {of} |" for count, name, of in different),
        "excluded": "\n".join(f"- {feature}: {listed(names.split())}" for feature, names in excluded.items()),
        "refused": "\n".join(f"- `{text}`" for text in sorted(gaps.refused)),
        "functions": listed(gaps.functions),
    }
    PAGE.write_text(TEXT.format(equal=equal, total=total, share=100 * equal / total, **parts))
