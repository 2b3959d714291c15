#!/usr/bin/env python3
"""Draws the curves of docs/simulation/scale.md, or derives their costs from instruction counts.

    benches/macro/scale.py CAMPAIGN curves [--pictures FOLDER]
    benches/macro/scale.py CAMPAIGN fit

CAMPAIGN is the program of `scripts/test.sh build`, target/release/campaign. `fit` needs Valgrind, and prints lines for costs.toml.
"""

import argparse
import collections
import json
import pathlib
import re
import subprocess
import tempfile

CURVES = {
    "cores": {cores: {"cores": cores, "clients": 96} for cores in (1, 2, 4, 8, 16, 32)},
    "nodes": {nodes: {"nodes": nodes, "warm-up-ms": 3000} for nodes in (3, 30)},
}
# For each kind of cell: the function that handles its inputs, and clusters with different mixes of activities.
FITS = {
    "storage": ("*::Node::handle", [{"cores": 2}, {"cores": 8}, {"cores": 2, "nodes": 3, "clients": 4}]),
    "session": ("*::SessionCell::handle", [{"cores": 8}]),
}


def simulate(command, options):
    flags = [f"--{name}={value}" for name, value in options.items()]
    return list(map(json.loads, subprocess.check_output([*command, "throughput", *flags], text=True).splitlines()))


def counted_samples(program, kind, options):
    """Yields the activities of one kind of cell in each sample, and its instructions."""
    with tempfile.TemporaryDirectory() as folder:
        valgrind = ["valgrind", "-q", "--tool=callgrind", f"--callgrind-out-file={folder}/out", f"--toggle-collect={FITS[kind][0]}"]
        valgrind += ["--dump-after=campaign::throughput::take_sample", program]
        # The first file has the load and the warm-up.
        for number, sample in enumerate(simulate(valgrind, {"clients": 12, "warm-up-ms": 150, "sample-ms": 4, "samples": 60, **options}), 2):
            cells = [cell for cell in sample["cells"] if (cell["cell"] == 0) == (kind == "storage")]
            counts = sum((collections.Counter(cell["usage"]["counts"]) for cell in cells), collections.Counter())
            del counts["transfer"]
            yield counts, int(re.search(r"(?m)^totals: (\d+)", pathlib.Path(folder, f"out.{number}").read_text())[1])


def fit(program, kind):
    """Non-negative least squares, by coordinate descent."""
    samples = [sample for options in FITS[kind][1] for sample in counted_samples(program, kind, options)]
    prices = dict.fromkeys(sorted({name for counts, _ in samples for name in counts}), 0)
    errors = [total for _, total in samples]
    for name in list(prices) * 5000:
        column = [counts[name] for counts, _ in samples]
        step = max(-prices[name], sum(x * error for x, error in zip(column, errors)) / sum(x * x for x in column))
        prices[name] += step
        errors = [error - step * x for x, error in zip(column, errors)]
    print(f"# The mean error of {len(samples)} samples is {100 * sum(map(abs, errors)) / sum(total for _, total in samples):.0f} %.")
    print(f"{kind}_instructions = {{", ", ".join(f"{name} = {price:.0f}" for name, price in prices.items()), "}", flush=True)


def loads(sample):
    """Returns the last five columns of a table."""
    share = lambda cell: sum(cell["usage"]["busy_ns"].values()) / sample["ms"] / 1e6
    storage = sorted((cell for cell in sample["cells"] if cell["cell"] == 0), key=share)
    sessions = [share(cell) for cell in sample["cells"] if cell["cell"]]
    background = storage[-1]["usage"]["background_ns"] / sample["ms"] / 1e6
    times = storage[-1]["usage"]["busy_ns"]
    shares = [f"{100 * value:.0f} %" if value else "" for value in (share(storage[-1]), share(storage[len(storage) // 2]), max(sessions, default=0), background)]
    return *shares, f"`{max(times, key=times.get)}`"


def picture(name, rates):
    """Returns a line chart as SVG. Both axes are linear and begin at zero."""
    points = [(30 + 480 * count / max(rates), 220 - 170 * rate / max(rates.values()), count, rate) for count, rate in rates.items()]
    line = " ".join(f"{x:.0f},{y:.0f}" for x, y, *_ in points)
    marks = "".join(
        f'<circle cx="{x:.0f}" cy="{y:.0f}" r="3"/><text x="{x:.0f}" y="236">{count}</text><text x="{x - 14:.0f}" y="{y - 6:.0f}">{rate}</text>\n'
        for x, y, count, rate in points
    )
    return f"""<svg xmlns="http://www.w3.org/2000/svg" width="540" height="260" font-family="sans-serif" font-size="11" text-anchor="middle">
<rect width="540" height="260" fill="white"/><path d="M30 220H520" stroke="gray"/>
<text x="270" y="18" font-size="13">Simulated TPC-C transactions per second</text><text x="270" y="254">{name}</text>
<polyline points="{line}" fill="none" stroke="steelblue" stroke-width="2"/>
{marks}</svg>
"""


def curve(program, name, folder):
    print(f"\n| {name} | transactions per second | ratio | busiest storage cell | median storage cell | busiest session cell | log and stores | largest cost |\n" + "|---" * 8 + "|")
    rates = {}
    for count, options in CURVES[name].items():
        [sample] = simulate([program], options)
        rates[count] = sample["tps"]
        print("|", " | ".join([str(count), f"{sample['tps']:,}", f"{sample['tps'] / rates[min(rates)]:.2f}", *loads(sample)]), "|", sample["errors"] or "", flush=True)
    if folder:
        (folder / f"scale-{name}.svg").write_text(picture(name, rates))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("campaign")
    parser.add_argument("action", choices=["curves", "fit"])
    parser.add_argument("--pictures", type=pathlib.Path, metavar="FOLDER")
    flags = parser.parse_args()
    for kind in FITS if flags.action == "fit" else []:
        fit(flags.campaign, kind)
    for name in CURVES if flags.action == "curves" else []:
        curve(flags.campaign, name, flags.pictures)


if __name__ == "__main__":
    main()
