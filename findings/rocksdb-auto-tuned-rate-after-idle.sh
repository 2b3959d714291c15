#!/usr/bin/env bash
# RocksDB 11.8.1: the auto-tuned rate limiter falls to its minimum in one step, and rises in steps of 5 %.
#
# A limiter for 256 MiB/s starts at half of that. After one tuning interval without a wait it has a twentieth. It is tuned
# once in 100 refill periods, which is every 10 s with the usual period of 100 ms. So a store that was idle for a moment
# needs ten minutes of full load to reach the configured rate. Flushes use the same limiter, and RocksDB slows writes down
# when they lag behind. This script uses a period of 10 ms.
#
# Output seen:
#     at the start: 128.0 MiB/s
#     after one idle interval: 12.8 MiB/s
#     after three busy intervals: below 16 MiB/s
#
# Needs micromamba and g++.

set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
micromamba create -q -y -p "$dir/env" -c conda-forge rocksdb=11.8.1 > /dev/null

cat > "$dir/rate.cc" <<'SOURCE'
#include <chrono>
#include <cstdio>
#include <thread>
#include <rocksdb/rate_limiter.h>

int main() {
    using namespace rocksdb;
    using namespace std::chrono;
    RateLimiter* limiter = NewGenericRateLimiter(256 << 20, 10000, 10, RateLimiter::Mode::kWritesOnly, true);
    auto rate = [&] { return limiter->GetBytesPerSecond() / 1048576.0; };
    std::printf("at the start: %.1f MiB/s\n", rate());
    std::this_thread::sleep_for(milliseconds(1100));
    limiter->Request(1, Env::IO_HIGH, nullptr);
    std::printf("after one idle interval: %.1f MiB/s\n", rate());
    for (auto end = steady_clock::now() + milliseconds(3300); steady_clock::now() < end;) {
        limiter->Request(64 << 10, Env::IO_HIGH, nullptr);
    }
    std::printf("after three busy intervals: %s 16 MiB/s\n", rate() < 16 ? "below" : "at least");
}
SOURCE
g++ -std=c++20 -I"$dir/env/include" "$dir/rate.cc" -L"$dir/env/lib" -Wl,-rpath,"$dir/env/lib" -lrocksdb -o "$dir/rate"
"$dir/rate" | tee "$dir/output"
sed -n 's/^#     //p' "$0" | diff - "$dir/output"
