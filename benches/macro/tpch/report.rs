//! The results as Markdown tables. A ratio is ShardForge's value divided by the lowest value of PostgreSQL.

use std::fmt;

/// One value for each server, ShardForge's first. `None` if the measurement failed.
pub type Values = Vec<Option<f64>>;

/// The times of one query in milliseconds.
#[derive(Debug)]
pub struct QueryTimes {
    /// The name of the query.
    pub name: String,
    /// Whether the query counts for the geometric mean and the worst ratio.
    pub is_standard: bool,
    /// The first run.
    pub first: Values,
    /// The median of the further runs.
    pub warm: Values,
}

/// All results of a run.
#[derive(Debug, Default)]
pub struct Report {
    /// The names of the servers, ShardForge's first.
    pub servers: Vec<String>,
    /// The times of the queries.
    pub queries: Vec<QueryTimes>,
    /// The other measurements. Each label contains the unit.
    pub others: Vec<(String, Values)>,
    /// Errors and differences between results.
    pub failures: Vec<String>,
}

fn ratio(values: &Values) -> Option<f64> {
    let (ours, peers) = values.split_first()?;
    Some((*ours)? / peers.iter().flatten().copied().reduce(f64::min)?)
}

fn cells(values: &Values) -> String {
    let cell = |value: Option<f64>| match value {
        None => "-".to_owned(),
        Some(value @ ..10.0) => format!("{value:.2}"),
        Some(value @ ..100.0) => format!("{value:.1}"),
        Some(value) => format!("{value:.0}"),
    };
    values.iter().copied().chain([ratio(values)]).map(cell).collect::<Vec<_>>().join(" | ")
}

impl Report {
    /// Returns the cells for the number of ratios, their geometric mean and the worst query.
    fn summary(&self, times: fn(&QueryTimes) -> &Values) -> Option<String> {
        let standard = self.queries.iter().filter(|query| query.is_standard);
        let total = standard.clone().count();
        let ratios: Vec<_> =
            standard.filter_map(|query| Some((ratio(times(query))?, &query.name))).collect();
        let (worst, name) = ratios.iter().max_by(|a, b| a.0.total_cmp(&b.0))?;
        let count = ratios.len();
        let mean = (ratios.iter().map(|(ratio, _)| ratio.ln()).sum::<f64>() / count as f64).exp();
        Some(format!("{count} of {total} | {mean:.2} | {worst:.2} ({name})"))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.servers.join(" | ");
        let rule = "---:|".repeat(self.servers.len() + 1);
        writeln!(out, "| ms | first run: {names} | ratio | warm: {names} | ratio |")?;
        writeln!(out, "|---|{rule}{rule}")?;
        for QueryTimes { name, first, warm, .. } in &self.queries {
            writeln!(out, "| {name} | {} | {} |", cells(first), cells(warm))?;
        }
        let summaries = self.summary(|query| &query.first).zip(self.summary(|query| &query.warm));
        if let Some((first, warm)) = summaries {
            writeln!(out, "\n| TPC-H ratios | queries | geometric mean | worst |")?;
            writeln!(out, "|---|---:|---:|---:|\n| first run | {first} |\n| warm | {warm} |")?;
        }
        writeln!(out, "\n| | {names} | ratio |\n|---|{rule}")?;
        for (label, values) in &self.others {
            writeln!(out, "| {label} | {} |", cells(values))?;
        }
        if !self.failures.is_empty() {
            writeln!(out, "\nFailures:\n\n- {}", self.failures.join("\n- "))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_uses_the_faster_peer_and_counts_failed_queries() {
        let times = |name: &str, ours| QueryTimes {
            name: name.to_owned(),
            is_standard: name.starts_with('q'),
            first: Vec::new(),
            warm: vec![ours, Some(5.0), Some(2.0)],
        };
        let queries = vec![
            times("q1", Some(4.0)),
            times("q2", Some(16.0)),
            times("q3", None),
            times("top", Some(99.0)),
        ];
        let report = Report { queries, ..Report::default() };
        assert_eq!(report.summary(|query| &query.warm).unwrap(), "2 of 3 | 4.00 | 8.00 (q2)");
    }
}
