//! What a node keeps about its recent past: samples of its metrics, and its slow statements.
//!
//! A sample has the totals of counters. So any two samples give the rates and percentiles between them, and a longer period only
//! needs fewer samples. All of it is in memory and has a fixed size.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};
use shardforge_core::sql::context::telemetry::{StatementRecord, query_id};
use shardforge_proto::api::cluster;
use tokio::time::{Instant, sleep};

use super::gateway::Gateway;
use crate::metrics;

const SAMPLE_EVERY: Duration = Duration::from_secs(2);
/// Each series keeps one of so many samples. They cover 12 minutes, 2 hours and 24 hours.
const STRIDES: [u64; 3] = [1, 10, 120];
const SAMPLES_MAX: usize = 361;
/// The longest period.
pub(super) const SECONDS_MAX: u64 = 86_400;
const SLOW_MAX: usize = 200;

/// The samples and the slow statements of one node.
pub(crate) struct History {
    node: u32,
    series: Mutex<[VecDeque<Arc<Sample>>; 3]>,
    slow: Mutex<VecDeque<Arc<StatementRecord>>>,
}

/// The upper bounds of a histogram in seconds, each with the number of all values up to it.
type Buckets = Vec<(f64, f64)>;

struct Sample {
    at: Instant,
    statements: Buckets,
    commits: Buckets,
    errors: f64,
    busy_seconds: f64,
    sessions: f64,
    disk_available_bytes: f64,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn push_bounded<T>(queue: &mut VecDeque<T>, item: T, count_max: usize) {
    if queue.len() == count_max {
        queue.pop_front();
    }
    queue.push_back(item);
}

/// Samples the metrics of a node until the task is aborted.
pub(super) async fn record(gateway: Arc<Gateway>) {
    for number in 0..u64::MAX {
        gateway.history.add(number, Sample::of(&metrics::text(&gateway.registry), Instant::now()));
        sleep(SAMPLE_EVERY).await;
    }
}

impl History {
    /// Creates an empty history for the node with this number.
    pub(crate) fn new(node: u32) -> Arc<Self> {
        Arc::new(Self { node, series: Mutex::default(), slow: Mutex::default() })
    }

    /// Keeps a statement if it is slow. The oldest one gives way.
    pub(crate) fn observe(&self, record: &StatementRecord) {
        if record.is_slow {
            let kept = Arc::new(StatementRecord { trace: None, ..record.clone() });
            push_bounded(&mut locked(&self.slow), kept, SLOW_MAX);
        }
    }

    fn add(&self, number: u64, sample: Sample) {
        let sample = Arc::new(sample);
        for (series, stride) in locked(&self.series).iter_mut().zip(STRIDES) {
            if number.is_multiple_of(stride) {
                push_bounded(series, Arc::clone(&sample), SAMPLES_MAX);
            }
        }
    }

    /// Returns the points of the period before `now`, the oldest first. They are from the finest series that lacks no part of it.
    pub(super) fn points(&self, period: Duration, now: Instant) -> Value {
        let all = locked(&self.series);
        let is_complete = |series: &&VecDeque<Arc<Sample>>| {
            series.len() < SAMPLES_MAX
                || series.front().is_some_and(|oldest| period <= now - oldest.at)
        };
        let series = all.iter().find(is_complete).unwrap_or(&all[STRIDES.len() - 1]);
        let pairs = series.iter().zip(series.iter().skip(1));
        let recent = pairs.filter(|(_, end)| now - end.at <= period);
        let points = Value::from_iter(recent.map(|(start, end)| end.point(start, now)));
        json!({ "node_id": self.node, "points": points })
    }

    /// Returns the slow statements, the newest first.
    pub(super) fn slow_statements(&self) -> Value {
        // The node's thread must not wait for the conversion.
        let records = locked(&self.slow).clone();
        let statements = records.iter().rev().map(|record| {
            json!({
                "began_unix_ms": record.began.wall.unix_ms(),
                "duration_ms": record.duration.as_micros() as f64 / 1_000.0,
                "query": record.query,
                "query_id": query_id(&record.query).to_string(),
                "sqlstate": record.state.map(|state| state.to_string()),
                "rows": record.rows,
                "retries": record.retries,
                "user": record.user,
                "database": record.database,
            })
        });
        json!({ "node_id": self.node, "statements": Value::from_iter(statements) })
    }
}

impl Sample {
    /// Reads the text of the registry, because the library has no other access to the buckets of a histogram.
    fn of(text: &str, at: Instant) -> Self {
        let all = cluster::metrics(text, "shardforge_").metrics;
        let named = |name: &'static str| {
            all.iter().filter(move |metric| metric.name.strip_prefix("shardforge_") == Some(name))
        };
        let total = |name| named(name).fold(0.0, |sum, metric| sum + metric.value);
        let buckets = |name| -> Buckets {
            let bounded = named(name);
            bounded
                .filter_map(|bucket| Some((bucket.labels.get("le")?.parse().ok()?, bucket.value)))
                .collect()
        };
        Self {
            at,
            statements: buckets("statement_seconds_bucket"),
            commits: buckets("commit_seconds_bucket"),
            errors: total("client_errors_total"),
            busy_seconds: total("busy_seconds_total"),
            sessions: total("sessions"),
            disk_available_bytes: total("disk_available_bytes"),
        }
    }

    /// Returns the rates and percentiles since an earlier sample.
    fn point(&self, start: &Self, now: Instant) -> Value {
        let seconds = (self.at - start.at).as_secs_f64();
        let rate = |count: f64| rounded(count / seconds);
        let statements = difference(&self.statements, &start.statements);
        let commits = difference(&self.commits, &start.commits);
        json!({
            "age_ms": (now - self.at).as_millis() as u64,
            "statements_per_second": rate(count(&statements)),
            "commits_per_second": rate(count(&commits)),
            "errors_per_second": rate(self.errors - start.errors),
            "statement_p50_ms": quantile_ms(&statements, 0.5),
            "statement_p99_ms": quantile_ms(&statements, 0.99),
            "commit_p99_ms": quantile_ms(&commits, 0.99),
            "busy_ratio": rate(self.busy_seconds - start.busy_seconds),
            "sessions": self.sessions as u64,
            "disk_available_bytes": self.disk_available_bytes as u64,
        })
    }
}

fn rounded(value: f64) -> f64 {
    (value * 1_000.0).round() / 1_000.0
}

fn difference(end: &[(f64, f64)], start: &[(f64, f64)]) -> Buckets {
    end.iter().zip(start).map(|(end, start)| (end.0, end.1 - start.1)).collect()
}

fn count(buckets: &[(f64, f64)]) -> f64 {
    buckets.last().map_or(0.0, |(_, count)| *count)
}

/// Interpolates within a bucket, as Prometheus does. Above the last finite bound it returns that bound. `None` without values.
fn quantile_ms(buckets: &[(f64, f64)], share: f64) -> Option<f64> {
    let rank = share * count(buckets);
    let at = buckets.iter().position(|(_, count)| 0.0 < *count && rank <= *count)?;
    let (low, below) = at.checked_sub(1).map_or((0.0, 0.0), |before| buckets[before]);
    let (high, within) = buckets[at];
    let width = if high.is_finite() { high - low } else { 0.0 };
    Some(rounded(1_000.0 * (low + width * (rank - below) / (within - below))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;

    fn sample(metrics: &Metrics, at: Instant) -> Sample {
        Sample::of(&metrics::text(&metrics.registry()), at)
    }

    #[test]
    fn a_point_has_only_the_statements_between_its_samples() {
        let metrics = Metrics::default();
        let began = Instant::now();
        metrics.statements.0.observe(30.0);
        let start = sample(&metrics, began);
        (0..98).for_each(|_| metrics.statements.0.observe(0.001));
        (0..2).for_each(|_| metrics.statements.0.observe(0.1));
        let point = sample(&metrics, began + SAMPLE_EVERY).point(&start, began + SAMPLE_EVERY);
        assert_eq!(point["statements_per_second"], 50.0);
        assert_eq!(point["statement_p50_ms"], 0.773);
        assert_eq!(point["statement_p99_ms"], 98.304);
        assert_eq!(point["commit_p99_ms"], Value::Null);
    }

    #[test]
    fn two_days_leave_a_bounded_history_that_covers_each_period() {
        let history = History::new(1);
        let began = Instant::now();
        for number in 0..=86_400_u32 {
            history.add(number.into(), Sample::of("", began + SAMPLE_EVERY * number));
        }
        assert!(locked(&history.series).iter().all(|series| series.len() == SAMPLES_MAX));
        for (seconds, step) in [(600, 2), (3_600, 20), (SECONDS_MAX, 240)] {
            let shown = history.points(Duration::from_secs(seconds), began + SAMPLE_EVERY * 86_400);
            let age_s = |at: usize| shown["points"][at]["age_ms"].as_u64().unwrap() / 1_000;
            assert_eq!(age_s(0) - age_s(1), step);
            assert!((seconds - step..=seconds).contains(&age_s(0)));
        }
    }
}
