#!/usr/bin/env python3
"""Runs the commands of pages as they stand there, and compares their output with what the pages show.

    SHARDFORGE_BIN=target/release/shardforge scripts/pages.py README.md docs/tutorial.md

Each page gets an empty folder, and namespaces of its own for the network and the processes. So it can use the default
ports, and nothing outlasts it. `scripts/start.sh` runs with a `cargo` that builds nothing.

    a block `sh`     runs in the page's bash, and each of its commands must succeed
    a block `sql`    is typed into the program of the newest block that keeps running
    a block `text`   directly after one of these is its whole output

In an output, `…` stands for any text in one line. A line with only `…` stands for any lines. Blanks, empty lines and the
width of a rule do not count. A comment in the line before a block has options, such as `<!-- test: repeat, numbers vary -->`:

    keeps running    the block has a terminal of its own; the next block begins when its output is there
    repeat           the block runs again until it succeeds with its output
    numbers vary     all numbers are equal
    file NAME        the block is saved as this file, whatever its language is
    skip REASON      the block does not run
"""

import dataclasses
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import time

ROOT = pathlib.Path(__file__).resolve().parent.parent
BLOCK = re.compile(r"^(?:<!-- test: ([^\n]*) -->\n)?```(\w*)\n(.*?)^```\n(?:\n```text\n(.*?)^```\n)?", re.M | re.S)
OPTIONS = re.compile(r"keeps running|repeat|numbers vary|file \S+|skip .+")
WAIT_SEC = int(os.environ.get("PAGES_WAIT_SEC", 120))


@dataclasses.dataclass
class Block:
    line: int
    options: list
    language: str
    code: str
    shown: str

    def argument(self, option):
        return next((text.split(" ", 1)[1] for text in self.options if text.startswith(option + " ")), None)

    def shows(self, output):
        """Returns whether the page shows this output. A block without a shown output accepts any."""
        return self.shown is None or matches(self.shown, output, "numbers vary" in self.options)


def blocks(text):
    for found in BLOCK.finditer(text):
        options = found[1].split(", ") if found[1] else []
        assert all(map(OPTIONS.fullmatch, options)), f"unknown option in {options}"
        yield Block(text.count("\n", 0, found.start()) + 1, options, *found.group(2, 3, 4))


def matches(shown, output, numbers_vary=False):
    def lines(text):
        text = re.sub(r"([-─])\1+", r"\1", text)
        text = re.sub(r"\d+(\.\d+)?", "0", text) if numbers_vary else text
        return [" ".join(line.split()) for line in text.splitlines() if line.strip()]

    parts = ("(?:.*\n)*?" if line == "…" else ".*".join(map(re.escape, line.split("…"))) + "\n" for line in lines(shown))
    return re.fullmatch("".join(parts), "".join(line + "\n" for line in lines(output))) is not None


class Terminal:
    """A program whose input is a pipe, and whose stdout and stderr go to one file."""

    def __init__(self, arguments, environment=None):
        self.file, self.seen = tempfile.TemporaryFile(), 0
        self.process = subprocess.Popen(
            arguments, stdin=subprocess.PIPE, stdout=self.file, stderr=self.file, text=True, env=environment
        )

    def type(self, text):
        self.process.stdin.write(text)
        self.process.stdin.flush()

    def read(self, is_complete):
        """Returns the new output when it is complete, when the program has ended, or after WAIT_SEC."""
        deadline = time.monotonic() + WAIT_SEC
        while True:
            is_over = self.process.poll() is not None or deadline < time.monotonic()
            data = os.pread(self.file.fileno(), 1 << 24, self.seen)
            output = data.decode(errors="replace")
            if is_over or is_complete(output):
                self.seen += len(data)
                return output
            time.sleep(0.02)


class Reader:
    """Does what a page asks for, in the current folder."""

    def __init__(self):
        self.bash, self.program = Terminal(["bash", "-o", "pipefail"]), None

    def shell(self, code):
        """Returns the output of commands, and whether all of them have succeeded."""
        self.bash.type(f"failed=0; trap failed=1 ERR; {{\n{code}}} </dev/null; printf '\\36%s\\36' $failed\n")
        output = self.bash.read(lambda output: output.count("\x1e") == 2)
        parts = output.split("\x1e")
        return parts[0], parts[1:2] == ["0"]

    def once(self, block):
        if block.language == "sh" and "keeps running" not in block.options:
            output, succeeded = self.shell(block.code)
            return output, succeeded and block.shows(output)
        assert block.shown, f"line {block.line}: without an output, the end of this block cannot be seen"
        if block.language == "sh":
            variables = self.shell("env -0\n")[0].split("\0")[:-1]
            # grep writes whole lines, so a line of stdout cannot begin within one of stderr.
            code = f"exec 2> >(grep --line-buffered --text '')\n{block.code}"
            self.program = Terminal(["bash", "-ec", code], dict(pair.split("=", 1) for pair in variables))
        else:
            self.program.type(block.code)
        output = self.program.read(block.shows)
        return output, block.shows(output)

    def follow(self, block):
        """Returns the output of a block, and whether it is right."""
        deadline = time.monotonic() + WAIT_SEC
        while True:
            output, is_right = self.once(block)
            if is_right or "repeat" not in block.options or deadline < time.monotonic():
                return output, is_right
            time.sleep(0.2)


def prepare(folder):
    """Makes a folder look like a clone in which the server is built, and enters it."""
    program = pathlib.Path(os.environ["SHARDFORGE_BIN"]).resolve()
    os.chdir(folder)
    (folder / "scripts").symlink_to(ROOT / "scripts")
    for place in (folder / "target/release", folder / "bin"):
        place.mkdir(parents=True)
        (place / "shardforge").symlink_to(program)
    (folder / "bin/cargo").symlink_to("/bin/true")
    for name in [name for name in os.environ if name.startswith("PG")]:
        del os.environ[name]
    path = f"{folder}/bin:{os.environ['PATH']}"
    os.environ.update(PATH=path, CARGO_TARGET_DIR=f"{folder}/target", ROCKSDB_LIB_DIR="unused", TMPDIR=str(folder))
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def run(page, folder):
    found = list(blocks(pathlib.Path(page).read_text()))
    prepare(folder)
    reader, count = Reader(), 0
    for block in found:
        if block.argument("file"):
            pathlib.Path(block.argument("file")).write_text(block.code)
        elif block.language in ("sh", "sql") and not block.argument("skip"):
            output, is_right = reader.follow(block)
            if not is_right:
                sys.exit(f"{page}:{block.line}: FAILED\n{block.code}-- the page shows\n{block.shown or ''}-- the output is\n{output}")
            count += 1
    assert count, f"{page} has no commands"
    print(f"{page}: {count} blocks are right")


def check_comparison():
    assert matches("a | 1\n--+--\n…\nid=… ok\n", " a |  1\n----+---\nx\ny\n\nid=7f ok\n")
    assert matches("1.5 ms", "27 ms", numbers_vary=True) and not matches("1 ms", "2 ms")
    assert not any(matches("a\nb…", output) for output in ("a", "a\nb\nc", "x\na\nb", "b\na"))


def main():
    if len(sys.argv) < 2 or sys.argv[1] in ("-h", "--help"):
        sys.exit(__doc__)
    if os.getpid() == 1:
        return run(sys.argv[1], pathlib.Path(sys.argv[2]))
    check_comparison()
    # PostgreSQL's server does not run as root. It needs a user with a name, and each Debian has this one.
    user = ["--map-user=65534", "--map-group=65534", "--keep-caps"]
    isolated = ["unshare", *user, "--net", "--pid", "--kill-child", "--mount-proc", sys.executable, __file__]
    failed = False
    for page in sys.argv[1:]:
        with tempfile.TemporaryDirectory() as folder:
            failed |= subprocess.run([*isolated, page, folder]).returncode != 0
    sys.exit(int(failed))


main()
