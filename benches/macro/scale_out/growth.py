#!/usr/bin/env python3
"""Adds three nodes to three that are overloaded, and records the throughput. No command splits or moves a shard.

    SHARDFORGE_BIN=… benches/macro/scale_out/growth.py [--load tpcc] [--before 60] [--after 180] [--plot docs/images/growth.svg]

The number of clients is constant. They reconnect once, evenly to the ready nodes, as a pool behind a load balancer does.
A control cluster of three nodes runs the same load at the same time, because the speed of a machine varies.
The last line is the ratio of the two in the last minute, and before the growth. It needs the same as `throughput.py`.
"""

import collections
import pathlib
import sys
import time

from throughput import CASES, LOADS, SCHEMA, Bench, Cluster, parse, until

WIDTH, HEIGHT, MARGIN = 640, 300, 50

Point = collections.namedtuple("Point", "seconds growing control")


def start_clients(cluster, seconds, flags):
    scripts = [CASES[name].script for name in LOADS[flags.load]]
    nodes = [int(port) - cluster.port for port in cluster.sql("select port from shardforge_ready_nodes").split()]
    return [Bench(cluster, node, scripts, "-c", flags.clients // len(nodes), "-T", seconds) for node in nodes]


def commit_times(benches):
    transactions = [own for bench in benches for own in bench.finish()]
    if any(own.ms == float("inf") for own in transactions):
        sys.exit("a transaction has failed")
    return [own.end for own in transactions]


def watch(cluster, seconds, flags):
    """Waits, and prints the leaders and the share of its quota that each node has used in each period."""
    for _ in range(seconds // flags.period):
        before = cluster.processor_seconds()
        time.sleep(flags.period)
        shares = (f"{(now - then) / flags.period / flags.quota:.2f}" for now, then in zip(cluster.processor_seconds(), before))
        print("leaders:", cluster.layout(), " used:", *shares, flush=True)


def points_of(times, began, seconds, flags):
    """Returns a point for each period. `times` has the times of the commits of the growing cluster, and those of the control."""
    counts = [collections.Counter((end - began) // flags.period for end in own) for own in times]
    return [Point((period + 1) * flags.period, *(own[period] / flags.period for own in counts)) for period in range(seconds // flags.period)]


def plot(points, joined):
    """Returns an SVG image of the transactions in a second. The new nodes have started at `joined`."""
    seconds_max, rate_max = points[-1].seconds, 1.15 * max(max(point.growing, point.control) for point in points)

    def x(seconds):
        return round(MARGIN + seconds / seconds_max * (WIDTH - 2 * MARGIN))

    def y(rate):
        return round(HEIGHT - MARGIN - rate / rate_max * (HEIGHT - 2 * MARGIN))

    step = float(f"{rate_max / 5:.1g}")
    parts = [f'<rect width="{WIDTH}" height="{HEIGHT}" fill="white"/>', f'<text x="{MARGIN}" y="25">transactions per second</text>']
    for rate in (step * number for number in range(int(rate_max / step) + 1)):
        parts.append(f'<path d="M{x(0)} {y(rate)}H{x(seconds_max)}" stroke="#ddd"/><text x="{x(0) - 6}" y="{y(rate) + 4}" text-anchor="end">{rate:g}</text>')
    for seconds in range(0, int(seconds_max) + 1, 60):
        parts.append(f'<text x="{x(seconds)}" y="{y(0) + 20}" text-anchor="middle">{seconds} s</text>')
    parts.append(f'<path d="M{x(joined)} {y(0)}V{y(rate_max)}" stroke="#888" stroke-dasharray="4"/>')
    parts.append(f'<text x="{x(joined) + 6}" y="{y(0) - 8}">three more nodes start</text>')
    for name, label, colour, left in (("growing", "three nodes, then six", "#1565c0", 280), ("control", "always three nodes", "#777", 440)):
        line = " ".join(f"{x(point.seconds)},{y(getattr(point, name))}" for point in points)
        parts.append(f'<polyline points="{line}" fill="none" stroke="{colour}" stroke-width="2"/><text x="{left}" y="25" fill="{colour}">{label}</text>')
    head = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" font-family="sans-serif" font-size="12">'
    return "\n".join([head, *parts, "</svg>\n"])


def ratio(points):
    return sum(point.growing for point in points) / sum(point.control for point in points)


def main():
    flags = parse(__doc__, dict(load="tpcc", quota=0.15, clients=96, period=10, before=60, after=180, port=31000, plot=""))
    with Cluster(3, flags.port) as growing, Cluster(3, flags.port + 100) as control:
        clusters = [growing, control]
        for cluster in clusters:
            cluster.start(1)
            cluster.sql(SCHEMA, cluster.leaders()[0])
            cluster.limit(flags.quota)
        began = time.time()
        first_benches = [start_clients(cluster, flags.before + flags.period, flags) for cluster in clusters]
        watch(growing, flags.before, flags)
        for _ in range(3):
            growing.add_node()
        growing.limit(flags.quota)
        until(lambda: growing.sql("select count(*) from shardforge_ready_nodes") == "6", "six nodes are ready")
        first_times = list(map(commit_times, first_benches))
        later_benches = [start_clients(cluster, flags.after, flags) for cluster in clusters]
        watch(growing, flags.after, flags)
        times = [first + commit_times(benches) for first, benches in zip(first_times, later_benches)]
    points = points_of(times, began, flags.before + flags.period + flags.after, flags)
    for point in points:
        print(f"{point.seconds:4} s {point.growing:7.0f} tps, control {point.control:7.0f}")
    if flags.plot:
        pathlib.Path(flags.plot).write_text(plot(points, flags.before))
    last_minute, before = points[-60 // flags.period :], points[: flags.before // flags.period]
    print(f"{flags.load}: six nodes to three: {ratio(last_minute):.2f}; three to three: {ratio(before):.2f}")


if __name__ == "__main__":
    main()
