#!/usr/bin/env bash
# Checks the histories of three real nodes with four shards, under kill -9, SIGSTOP and partitions.
#
#     scripts/histories.sh SHARDFORGE HISTORIES [--commits 20000] [--isolation LEVEL] [--elastic] [--cells 2] [WORKLOAD...]
#
# HISTORIES is the result of `cargo build -p sim-tests --example histories`. Each node gets a network namespace, and the
# clients run in another one. With `--elastic` shards split, and a fourth node joins and leaves. Needs root.

set -euo pipefail
server=$1 histories=$2
shift 2

net=shardforge-$$
trap 'for n in 0 1 2 3 4; do ip netns delete "$net-$n"; done' EXIT
for n in 0 1 2 3 4; do ip netns add "$net-$n"; done
ip netns exec "$net-0" sh -c 'echo 1 > /proc/sys/net/ipv4/ip_forward'
ip -n "$net-0" link set lo up
for n in 1 2 3 4; do
    ip -n "$net-0" link add "node$n" type veth peer name uplink netns "$net-$n"
    ip -n "$net-0" address add "10.77.$n.1/24" dev "node$n"
    ip -n "$net-0" link set "node$n" up
    ip -n "$net-$n" address add "10.77.$n.2/24" dev uplink
    ip -n "$net-$n" link set uplink up
    ip -n "$net-$n" link set lo up
    ip -n "$net-$n" route add default via "10.77.$n.1"
done
ip netns exec "$net-0" "$histories" --bin "$server" --namespaces "$net" "$@"
