#!/usr/bin/env python3
"""Writes the generated pages of docs/reference/.

    SHARDFORGE_BIN=target/release/shardforge scripts/reference.py [--check]

The commands come from the program's help, and the metrics from two running nodes. The keys come from the table that the
program is compiled from, and the calls from the .proto files. docs/reference/notes.toml explains keys and metrics.
With --check nothing is written, and the script fails if a page differs.
"""

import ast
import difflib
import itertools
import pathlib
import re
import sys
import tomllib
import urllib.request

import nodes

ROOT = pathlib.Path(__file__).resolve().parent.parent
FOLDER = ROOT / "docs/reference"
NOTES = tomllib.loads((FOLDER / "notes.toml").read_text())


def table(header, rows):
    lines = [header, ["---"] * len(header), *rows]
    return "".join("| " + " | ".join(cell.replace("|", "\\|") for cell in line) + " |\n" for line in lines)


def commands(path=()):
    text = nodes.command(*path, "--help", executable=nodes.BIN, program="shardforge")
    text = "\n".join(line.rstrip() for line in text.strip().splitlines())
    page = f"\n{'#' * max(2, len(path) + 1)} {' '.join(['shardforge', *path])}\n\n```text\n{text}\n```\n"
    listed = re.findall(r"^(?:\w+ )*[Cc]ommands:\n((?:  .*\n)+)", text + "\n", re.M)
    names = re.findall(r"^  ([a-z][\w-]*)", "".join(listed), re.M)
    assert names or path, "the help lists no commands"
    return page + "".join(commands((*path, name)) for name in names if name != "help")


def values(kind):
    """Describes a `Kind` of the table of keys."""
    name, _, arguments = kind.removeprefix("Kind::").partition("(")
    plain = {"ANY": "text", "Flag": "`true`, `false`", "List": "a list of texts", "Node": '`3` or `"node-3"`'}
    if name in plain:
        return plain[name]
    if name == "Text":
        return ", ".join(f"`{choice}`" for choice in ast.literal_eval(arguments[1:-1]))
    low, high = arguments[:-1].split(", ")
    if name == "Bytes":
        sizes = {"MIB": "1MB", "16 * MIB": "16MB", "192 * MIB": "192MB", "16 << 30": "16GB", "TIB": "1024GB"}
        return f"{sizes[low]} to {sizes[high]}"
    bounds = f"{low} to {high}".replace("_", ",") if high[0].isdigit() else f"from {low}"
    return bounds + (", `auto`" if name == "IntegerOrAuto" else "")


def configuration():
    source = (ROOT / "io-real/src/config/schema.rs").read_text()
    keys = re.findall(r'^    key\("([^"]+)", (.+), "([^"]*)", ([\w:]+)\),$', source, re.M)
    assert len(keys) == source.count('\n    key("'), "a line of the table of keys has an unknown form"
    differing = {key[0] for key in keys} ^ set(NOTES["keys"])
    assert not differing, f"docs/reference/notes.toml must explain exactly the existing keys: {differing}"
    page = ""
    for section, group in itertools.groupby(keys, lambda key: key[0].split(".")[0]):
        rows = []
        for name, kind, default, change in group:
            accepted = values(kind) if change.startswith("Change::At") else "only the default"
            mark = " *" if change == "Change::AtOnce" else ""
            rows.append([f"`{name}`{mark}", default and f"`{default}`", accepted, NOTES["keys"][name]])
        page += f"\n## {section}\n\n" + table(["key", "default", "values", "meaning"], rows)
    return page


def exported():
    """Returns the text of `/metrics`. A metric with labels appears only after its first event, so this causes them."""
    address = f"127.0.0.1:{nodes.free_port()}"

    def configure(node):
        node.file.write_text(f'monitoring.http_address = "{address if node.number == 1 else "off"}"\n')
        node.flags += ["--api-addr", "off"]

    def scrape():
        return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{address}/metrics").read().decode()

    with nodes.cluster(2, before=configure) as (node, _):
        node.ask("select 1 / 0")
        for setting, sample in (("1", 'action="reconfigure"'), ('"wrong"', 'alarms{family="configuration"')):
            node.file.write_text(f'monitoring.http_address = "{address}"\nsql.query_timeout_sec = {setting}\n')
            nodes.until(lambda: sample in scrape())
        return scrape()


def metrics():
    text, rows = exported(), {}
    for name, summary, kind in re.findall(r"^# HELP shardforge_(\w+) (.*)\n# TYPE \w+ (\w+)", text, re.M):
        labels = set(re.findall(r'(\w+)="', " ".join(re.findall(rf"^shardforge_{name}\{{(.*)\}}", text, re.M))))
        meaning = f"{summary} {NOTES['metrics'].get(name, '')}".strip()
        rows[name] = [f"`shardforge_{name}`", kind, ", ".join(f"`{label}`" for label in sorted(labels)), meaning]
    assert set(NOTES["metrics"]) <= set(rows), f"these metrics do not exist: {set(NOTES['metrics']) - set(rows)}"
    return "\n" + table(["name", "type", "labels", "meaning"], sorted(rows.values()))


def calls():
    page, messages = "", {}
    for file in ("database", "admin", "bulk"):
        source = (ROOT / f"proto/proto/shardforge/v1/{file}.proto").read_text()
        for comment, kind, name, body in re.findall(r"^((?://.*\n)*)(service|message|enum) (\w+) (\{\}|\{\n(?:.*\n)*?\})", source, re.M):
            about = re.sub(r"^// ?", "", comment, flags=re.M) + "\n" * bool(comment)
            if kind != "service":
                messages[name] = f"\n### {name}\n\n{about}```protobuf\n{kind} {name} {body}\n```\n"
                continue
            found = re.findall(r"((?:  //.*\n)*)  rpc (\w+)\((.*?)\) returns \((.*?)\)", body)
            assert len(found) == body.count("\n  rpc "), f"a call of {name} has an unknown form"
            rows = [
                [f"`{call}`", " ".join(text.replace("//", "").split()), "<br>→ ".join(map(linked, types))]
                for text, call, *types in found
            ]
            page += f"\n## {name}\n\n{about}" + table(["call", "meaning", "request and response"], rows)
    return page + "\n## Messages\n" + "".join(messages[name] for name in sorted(messages))


def linked(message):
    *stream, name = message.split()
    return f"{'stream of ' * len(stream)}[{name}](#{name.lower()})"


if sys.argv[1:] not in ([], ["--check"]):
    sys.exit(__doc__)
differences = []
for write in (commands, configuration, calls, metrics):
    path = FOLDER / f"{write.__name__}.md"
    text = f"{NOTES['pages'][write.__name__]}\n<!-- Written by scripts/reference.py. Do not edit. -->\n{write()}"
    if sys.argv[1:]:
        differences += difflib.unified_diff(path.read_text().splitlines(), text.splitlines(), str(path), "generated", lineterm="")
    else:
        path.write_text(text)
if differences:
    sys.exit("\n".join([*differences, "The reference is not current. Run scripts/reference.py."]))
print("the reference is current")
