#!/usr/bin/env python3
"""Prints figures about the structure of the core, to compare a change with earlier commits.

    scripts/structure.py [COMMIT...]

One column for each commit, and one for the working tree. For example, `scripts/structure.py f204887`.

- shared type names: public types of core/src whose name is declared in several files
- functions `*_now` and `try_*`: second forms of a function that do not wait
- import cycles in sql: files of core/sql/src that import each other, directly or indirectly. The figure is the size
  of the largest such group, once for groups that span several modules, such as `execute` and `session`, and once for
  all. A recursive parser is a group by its nature.
- files and lines of node: the size of the top module, which connects the others

How many files a task needs cannot be computed. See docs/howto.md.
"""

import io
import pathlib
import re
import subprocess
import sys
import tarfile

ROOT = pathlib.Path(__file__).resolve().parent.parent
PUBLIC_TYPE = re.compile(r"^\s*pub(?:\([^)]*\))?\s+(?:struct|enum|trait|type)\s+(\w+)", re.M)
SECOND_FORM = re.compile(r"\bfn\s+(?:\w+_now|try_\w+)\b")
USE = re.compile(r"^\s*(pub(?:\([^)]*\))?\s+)?use\s+([^;\"]+);", re.M)
INLINE_PATH = re.compile(r"\b(?:crate|self|super)(?:::\w+)+")


def sources(commit):
    """Returns the texts of core/src by path below it, without comments and test modules."""
    if commit is None:
        files = {path.relative_to(ROOT / "core/src"): path.read_text() for path in (ROOT / "core/src").rglob("*.rs")}
    else:
        archive = subprocess.run(["git", "-C", ROOT, "archive", commit, "core/src"], check=True, capture_output=True)
        with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as tar:
            members = [member for member in tar if member.name.endswith(".rs")]
            files = {pathlib.Path(member.name).relative_to("core/src"): tar.extractfile(member).read().decode()
                     for member in members}
    return {path: re.split(r"#\[cfg\(test\)\]\s*(?:pub\S*\s+)?mod \w+ \{", re.sub(r"//[^\n]*", "", text))[0]
            for path, text in files.items() if "tests" not in path.parts and path.name != "tests.rs"}


def paths(tree, prefix=()):
    """Expands the tree of a `use` into its paths."""
    head, brace, rest = tree.strip().partition("{")
    steps = tuple(step.strip() for step in head.split("::") if step.strip())
    if not brace:
        return [prefix + steps[:-1] + (steps[-1].split(" as ")[0].strip(),)] if steps else []
    found, depth, item = [], 0, ""
    for char in rest[: rest.rindex("}")] + ",":
        depth += {"{": 1, "}": -1}.get(char, 0)
        if char == "," and depth == 0:
            found += paths(item, prefix + steps)
            item = ""
        else:
            item += char
    return found


class Imports:
    """Which file imports which others."""

    def __init__(self, files):
        self.files = {self.module(path): path for path in files}
        self.uses, self.published = {}, {}
        for path, text in files.items():
            module, uses, published = self.module(path), set(), {}
            for public, tree in USE.findall(text):
                for target in paths(tree):
                    uses.add(target)
                    if public:
                        published[target[-1]] = target
            uses |= {tuple(found.split("::")) for found in INLINE_PATH.findall(USE.sub("", text))}
            self.uses[module], self.published[module] = uses, published

    @staticmethod
    def module(path):
        parts = path.with_suffix("").parts
        return parts[:-1] if parts[-1] in ("mod", "lib") else parts

    def resolve(self, module, path, depth=0):
        """Returns the module that declares what the path of an import names, or None for another crate."""
        if path[0] == "crate":
            at, rest = (), path[1:]
        elif path[0] in ("self", "super"):
            ups = sum(step == "super" for step in path)
            at, rest = module[: len(module) - ups], tuple(step for step in path if step not in ("self", "super"))
        elif module + path[:1] in self.files:
            at, rest = module, path
        else:
            return None
        while rest and at + rest[:1] in self.files:
            at, rest = at + rest[:1], rest[1:]
        if rest and rest[0] in self.published.get(at, {}) and depth < 8:
            return self.resolve(at, self.published[at][rest[0]] + rest[1:], depth + 1)
        return at if at in self.files else None

    def graph(self, top):
        """Returns the imports between the files of a module."""
        inside = [module for module in self.files if module[:1] == (top,)]
        return {module: {self.resolve(module, path) for path in self.uses[module]} & set(inside) - {module}
                for module in inside}


def reachable(graph, start):
    found, todo = set(), [start]
    while todo:
        for target in graph[todo.pop()] - found:
            found.add(target)
            todo.append(target)
    return found


def cycles(graph, is_code):
    """Returns the groups of modules that import each other. They contain only modules with code of their own."""
    reached = {module: reachable(graph, module) for module in graph}
    groups = {frozenset(other for other in reached[module] if module in reached[other]) for module in graph}
    return [[module for module in group if is_code(module)] for group in groups]


def figures(commit):
    files = sources(commit)
    names = {}
    for path, text in files.items():
        for name in PUBLIC_TYPE.findall(text):
            names.setdefault(name, []).append(path)
    imports = Imports(files)
    groups = cycles(imports.graph("sql"), lambda module: imports.files[module].name != "mod.rs")
    wide = [group for group in groups if 1 < len({module[1] for module in group})]
    node = [text for path, text in files.items() if path.parts[0] == "node"]
    return {
        "shared type names": sum(1 < len(places) for places in names.values()),
        "functions *_now and try_*": sum(len(SECOND_FORM.findall(text)) for text in files.values()),
        "import cycle across modules of sql": max(map(len, wide), default=0),
        "import cycle in sql": max(map(len, groups), default=0),
        "files of node": len(node),
        "lines of node": sum(len([line for line in text.splitlines() if line.strip()]) for text in node),
    }


def main():
    if any(argument.startswith("-") for argument in sys.argv[1:]):
        sys.exit(__doc__)
    columns = {commit or "now": figures(commit) for commit in [*sys.argv[1:], None]}
    print(f"{'':36}" + "".join(f"{name[:10]:>12}" for name in columns))
    for row in columns["now"]:
        print(f"{row:36}" + "".join(f"{column[row]:>12}" for column in columns.values()))


if __name__ == "__main__":
    main()
