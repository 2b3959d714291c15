//! The steps of the benchmark. Each step runs on all servers in turn and adds to the report.

use std::path::Path;
use std::time::Duration;

use super::large;
use super::memory::peak_during;
use super::queries::Query;
use super::report::{QueryTimes, Report, Values};
use super::server::{Fallible, Server, describe};
use super::tables::INDEXES;
use crate::compare::report::median;

/// A benchmark in progress.
#[derive(Debug)]
pub struct Run {
    servers: Vec<Server>,
    /// The peak memory of each server in the current step.
    peaks_kb: Vec<u64>,
    /// The results so far.
    pub report: Report,
}

impl Run {
    /// Prepares a run. The first server is ShardForge, the others are PostgreSQL.
    pub fn new(servers: Vec<Server>) -> Self {
        let names = servers.iter().map(|server| server.target.name.clone()).collect();
        let report = Report { servers: names, ..Report::default() };
        Self { peaks_kb: vec![0; servers.len()], servers, report }
    }

    /// Loads, indexes and analyzes the tables.
    pub async fn load(&mut self, directory: &Path) {
        self.peaks_kb.fill(0);
        self.time("COPY", 1, async |server| server.load(directory).await).await;
        self.time("CREATE INDEX", 1, async |server| server.execute(&INDEXES).await).await;
        self.time("VACUUM ANALYZE", 1, async |server| server.execute(&["vacuum analyze"]).await)
            .await;
        self.add_peaks("load");
    }

    /// Runs each query once and then `reps` times. Returns the queries that succeeded on all servers.
    pub async fn queries(&mut self, queries: Vec<Query>, reps: u32) -> Vec<Query> {
        self.peaks_kb.fill(0);
        let mut succeeded = Vec::new();
        for query in queries {
            let times = self.query(&query, reps).await;
            if times.warm.iter().all(Option::is_some) {
                succeeded.push(query);
            }
            self.report.queries.push(times);
        }
        self.add_peaks("queries");
        succeeded
    }

    /// Measures the time to the first row of a cursor.
    pub async fn cursor(&mut self, reps: u32) {
        self.time("first row of a cursor", reps, Server::first_row).await;
    }

    /// Measures `select 1` beside a stream of queries. Memory is not sampled, because that adds latency.
    pub async fn beside(&mut self, queries: &[Query], time: Duration) {
        let mut all = Vec::new();
        for at in 0..self.servers.len() {
            let result = self.servers[at].beside(queries, time).await;
            all.push(result.map_err(|error| self.fail("beside", at, &describe(&*error))).ok());
        }
        for (name, permille) in [("p50", 500), ("p99", 990), ("max", 1_000)] {
            let values = all.iter().map(|times| Some(times.as_ref()?.permille_ms(permille)));
            let label = format!("`select 1` beside queries, {name}, ms");
            self.report.others.push((label, values.collect()));
        }
    }

    /// Measures `pgbench -i`.
    pub async fn pgbench(&mut self, scale: u32) {
        let name = format!("`pgbench -i -s {scale}`");
        self.time(&name, 1, async |server| server.pgbench_init(scale).await).await;
    }

    /// Measures how much a stream of queries slows down TPC-B. It needs the tables of [`Self::pgbench`].
    pub async fn tpcb(&mut self, queries: &[Query], secs: u64, reps: u32) {
        let slowdown = async |server: &Server| {
            Ok(server.tpcb(&[], secs).await? / server.tpcb(queries, secs).await?)
        };
        let name = "TPC-B alone, divided by TPC-B beside queries";
        let values = self.repeat(name, reps, slowdown).await.into_iter().map(median).collect();
        self.report.others.push((name.to_owned(), values));
    }

    /// Measures many queries at the same time, each over `megabytes` of rows.
    pub async fn large(&mut self, megabytes: u32) {
        self.peaks_kb.fill(0);
        let name = format!("{} queries of {megabytes} MB", large::QUERIES);
        self.time(&name, 1, async |server| large::run(&server.target, megabytes).await).await;
        self.add_peaks(&name);
    }

    async fn query(&mut self, query: &Query, reps: u32) -> QueryTimes {
        let name = query.name.clone();
        let mut runs =
            self.repeat(&name, 1 + reps, async |server| server.query(&query.sql).await).await;
        let difference = runs[1..].iter().flatten().next().and_then(|(_, expected)| {
            runs[0].iter().find_map(|(_, found)| query.difference(expected, found))
        });
        if let Some(difference) = difference {
            self.fail(&name, 0, &difference);
            runs[0].clear();
        }
        let first = runs.iter().map(|runs| runs.first().map(|(ms, _)| *ms)).collect();
        let warm = runs.iter().map(|runs| median(runs.iter().skip(1).map(|(ms, _)| *ms).collect()));
        let warm = warm.collect();
        print_progress(&name, &warm);
        QueryTimes { name, is_standard: query.is_standard, first, warm }
    }

    /// Adds the median time of `count` runs to the report.
    async fn time(&mut self, name: &str, count: u32, work: impl AsyncFn(&Server) -> Fallible<f64>) {
        let values = self.repeat(name, count, work).await.into_iter().map(median).collect();
        print_progress(name, &values);
        self.report.others.push((format!("{name}, ms"), values));
    }

    /// Returns `count` results for each server. A server with an error has no results.
    async fn repeat<T>(
        &mut self,
        name: &str,
        count: u32,
        work: impl AsyncFn(&Server) -> Fallible<T>,
    ) -> Vec<Vec<T>> {
        let mut all: Vec<_> = self.servers.iter().map(|_| Some(Vec::new())).collect();
        for _ in 0..count {
            for (at, slot) in all.iter_mut().enumerate() {
                let Some(results) = slot else { continue };
                let server = &self.servers[at];
                let (result, peak_kb) = peak_during(server.pid, work(server)).await;
                self.peaks_kb[at] = self.peaks_kb[at].max(peak_kb);
                match result {
                    Ok(value) => results.push(value),
                    Err(error) => {
                        self.fail(name, at, &describe(&*error));
                        *slot = None;
                    }
                }
            }
        }
        all.into_iter().map(Option::unwrap_or_default).collect()
    }

    fn add_peaks(&mut self, step: &str) {
        let values = self.peaks_kb.iter().map(|kb| (0 < *kb).then(|| *kb as f64 / 1_024.0));
        self.report.others.push((format!("peak memory during {step}, MB"), values.collect()));
    }

    fn fail(&mut self, name: &str, server: usize, message: &str) {
        let failure = format!("{name} on {}: {message}", self.report.servers[server]);
        eprintln!("{failure}");
        self.report.failures.push(failure);
    }
}

fn print_progress(name: &str, times: &Values) {
    let text = |ms: &Option<f64>| ms.map_or_else(|| "-".to_owned(), |ms| format!("{ms:.1}"));
    eprintln!("{name}: {} ms", times.iter().map(text).collect::<Vec<_>>().join(", "));
}
