//! Many queries at the same time, each with more rows than its memory budget.

use std::time::Instant;

use futures_util::future::try_join_all;
use tokio_postgres::SimpleQueryMessage;

use super::server::Fallible;
use crate::beside::probe::connect;
use crate::compare::target::Target;

/// The number of queries.
pub const QUERIES: usize = 20;

/// Each query passes all rows of `wide` through one operator, and returns their number.
const OPERATORS: [&str; 7] = [
    "select count(t) from (select t from wide order by t desc offset 0) s",
    "select sum(n) from (select t, count(*) n from wide group by t) s",
    "select count(*) from (select distinct t from wide) s",
    "select count(*) from wide a join wide b using (t)",
    "select count(*) from (select t, lag(t, 1, '') over (order by t) p from wide) s where p < t",
    "select sum(cardinality(a)) from (select array_agg(t order by t) a from wide group by g % 1000) s",
    "select count(b.t) from generate_series(0, 1) a left join wide b on a <= b.g % 2 and b.g % 2 < a + 1",
];

/// Runs [`QUERIES`] queries over `megabytes` of rows each. Returns the time of all in milliseconds.
///
/// # Errors
///
/// If a query fails or returns a wrong number.
pub async fn run(target: &Target, megabytes: u32) -> Fallible<f64> {
    let rows = u64::from(megabytes) * 1_000;
    let began = Instant::now();
    let wide = format!("select g, repeat(md5(g::text), 32) t from generate_series(1, {rows}) g");
    let query = async |sql: &&str| -> Fallible<()> {
        let text = format!("with wide as not materialized ({wide}) {sql}");
        let messages = connect(target).await?.simple_query(&text).await?;
        let found = messages.iter().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => row.get(0),
            _ => None, // the description and the command tag
        });
        if found != Some(&rows.to_string()) {
            return Err(format!("{sql}: {found:?} instead of {rows}").into());
        }
        Ok(())
    };
    try_join_all(OPERATORS.iter().cycle().take(QUERIES).map(query)).await?;
    Ok(began.elapsed().as_secs_f64() * 1e3)
}
