#!/usr/bin/env python3
"""Adds three nodes to three that are overloaded, and records the throughput. No command splits or moves a shard.

    SHARDFORGE_BIN=… benches/macro/scale_out/growth.py [--load tpcc] [--before 30] [--after 180] [--plot docs/images/growth.svg]

The number of clients is constant. After each period they reconnect evenly to the ready nodes, as a pool behind a load balancer does.
A control cluster of three nodes runs the same load at the same time, because the speed of a machine varies.
The last line is the median ratio of the two in the last five periods, and before the growth. It needs the same as `throughput.py`.
"""

import collections
import pathlib
import statistics
import sys
import time

from throughput import CASES, LOADS, SCHEMA, Bench, Cluster, parse

WIDTH, HEIGHT, MARGIN = 640, 300, 50

Point = collections.namedtuple("Point", "seconds growing control")


def start_clients(cluster, flags):
    scripts = [CASES[name].script for name in LOADS[flags.load]]
    nodes = [int(port) - cluster.port for port in cluster.sql("select port from shardforge_ready_nodes").split()]
    return [Bench(cluster, node, scripts, "-c", flags.clients // len(nodes), "-T", flags.warm + flags.secs + 1) for node in nodes]


def run_period(clusters, flags):
    """Returns the transactions in a second of each cluster, without the first seconds in which the clients connect and prepare."""
    benches = [start_clients(cluster, flags) for cluster in clusters]
    began = time.time() + flags.warm

    def rate(benches):
        transactions = [own for bench in benches for own in bench.finish()]
        if any(own.ms == float("inf") for own in transactions):
            sys.exit("a transaction has failed")
        return sum(began <= own.end < began + flags.secs for own in transactions) / flags.secs

    return list(map(rate, benches))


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
    return statistics.median(point.growing / point.control for point in points)


def main():
    flags = parse(__doc__, dict(load="update", quota=0.16, clients=96, warm=2, secs=8, before=30, after=180, port=31000, plot=""))
    points = []
    with Cluster(3, flags.port) as growing, Cluster(3, flags.port + 100) as control:
        clusters = [growing, control]
        for cluster in clusters:
            cluster.start(1)
            cluster.sql(SCHEMA, cluster.leaders()[0])
        began = time.monotonic()

        def run_until(seconds):
            for cluster in clusters:
                cluster.limit(flags.quota)
            while time.monotonic() - began < seconds:
                rates = run_period(clusters, flags)
                points.append(point := Point(time.monotonic() - began, *rates))
                leaders = growing.sql("select string_agg(leader, ' ' order by shard) from shardforge_shards")
                print(f"{point.seconds:4.0f} s {point.growing:7.0f} tps, control {point.control:7.0f}  leaders: {leaders}", flush=True)

        run_until(flags.before)
        joined, ratio_before = points[-1].seconds, ratio(points)
        for _ in range(3):
            growing.add_node()
        run_until(joined + flags.after)
    if flags.plot:
        pathlib.Path(flags.plot).write_text(plot(points, joined))
    print(f"six nodes to three: {ratio(points[-5:]):.2f}; three to three: {ratio_before:.2f}")


if __name__ == "__main__":
    main()
