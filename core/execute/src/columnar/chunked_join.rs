//! Joins whose build side is over budget and cannot be partitioned, because it has few keys or none.
//!
//! The build side is divided into chunks that fit into memory. The probe side is stored, and read once for each chunk.
//!
//! # Source
//!
//! Graefe, "Query Evaluation Techniques for Large Databases" (1993), section 5.1: block nested loops.

use super::hash_join::{IN_MEMORY, join_batches, numbered_spec, renumber_columns};
use super::pipeline::{Pipeline, column_exprs};
use super::sort::stored_run;
use super::spill::{Partitioner, Spool, SpoolWriter, chunk_bytes};
use crate::run::PlanState;
use shardforge_base::error::SqlError;
use shardforge_value::columnar::join::{JoinSpec, JoinTable, ProbeOutput};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;

/// Stores rows in parts whose join tables fit into memory.
async fn stored_chunks(mut input: Pipeline, run: &PlanState) -> Result<Vec<Spool>, SqlError> {
    let mut chunks = Vec::<Spool>::new();
    let mut writer = SpoolWriter::default();
    let mut bytes = 0;
    while let Some(batches) = input.batches(run).await? {
        for batch in batches {
            let mut chunk = chunks.pop_if(|_| bytes < chunk_bytes(run)).unwrap_or_default();
            bytes = if chunk.is_empty() { 0 } else { bytes };
            // A small number takes one byte in the file, and eight in memory.
            bytes += writer.write(&batch, &mut chunk, run).await?;
            bytes += batch.len * (JoinTable::ROW_OVERHEAD + 8 * batch.columns.len());
            chunks.push(chunk);
        }
    }
    Ok(chunks)
}

/// Returns the result of a join. With `keeps_order` it is in the order of the probe side.
pub(super) async fn chunked_join(
    probe: Pipeline,
    build: Pipeline,
    spec: JoinSpec,
    keeps_order: bool,
    run: &PlanState,
) -> Result<Pipeline, SqlError> {
    let chunks = stored_chunks(build, run).await?;
    // Without keys all rows are in one partition.
    let probes = Partitioner::new(0, 0, keeps_order).finish(probe, run).await?;
    let all: Spool = probes.into_iter().flatten().collect();
    let width = spec.output_width();
    let spec = numbered_spec(spec, keeps_order);
    let joined = |probes: &Spool, chunk: &Spool, output, remainder| {
        let [probes, chunk] = [probes, chunk].map(|rows| Pipeline::new(rows.clone()));
        (probes, chunk, JoinSpec { output, remainder, ..spec.clone() })
    };
    let mut parts = Vec::new();
    let mut unmatched = all.clone();

    // Join the probe rows with each chunk of the build side. A semi join skips those that have matched already.
    for chunk in &chunks {
        parts.extend(match spec.output {
            ProbeOutput::Rows(false) => None,
            ProbeOutput::Rows(true) => Some(joined(&unmatched, chunk, spec.output, None)),
            ProbeOutput::Nothing => Some(joined(&all, chunk, spec.output, spec.remainder)),
            ProbeOutput::Pairs | ProbeOutput::PairsOrNulls => {
                Some(joined(&all, chunk, ProbeOutput::Pairs, spec.remainder))
            }
        });
        // Keep the probe rows that have no match so far, if the result depends on them.
        if !matches!(spec.output, ProbeOutput::Pairs | ProbeOutput::Nothing)
            && !unmatched.is_empty()
        {
            let (probes, chunk, spec) = joined(&unmatched, chunk, ProbeOutput::Rows(false), None);
            let (probes, spec) = with_kept_keys(probes, spec);
            let rest = join_batches(probes, chunk, spec, IN_MEMORY, false);
            unmatched = stored_run(rest, &mut SpoolWriter::default(), run).await?;
        }
    }

    // Rows without any match are the result of an anti join. An outer join pads them with nulls.
    let nulls = match spec.output {
        ProbeOutput::Rows(false) => Some(0),
        ProbeOutput::PairsOrNulls => Some(spec.widths.1),
        ProbeOutput::Rows(true) | ProbeOutput::Pairs | ProbeOutput::Nothing => None,
    };
    let rest = nulls.map(|count| {
        let exprs = [column_exprs(0..spec.widths.0), vec![Expr::constant(Datum::Null); count]];
        Pipeline::new(unmatched).project(exprs.concat())
    });
    let parts = parts
        .into_iter()
        .map(|(probes, chunk, spec)| join_batches(probes, chunk, spec, IN_MEMORY, false));
    let joined = Pipeline::concatenated(parts.chain(rest));
    Ok(if keeps_order { joined.in_first_order(width) } else { joined })
}

/// Makes the keys columns of the probe rows as well, so that the result of an anti join can probe the next chunk.
fn with_kept_keys(probe: Pipeline, mut spec: JoinSpec) -> (Pipeline, JoinSpec) {
    let width = spec.widths.0;
    let keys = spec.keys;
    spec.widths.0 += keys;
    renumber_columns(&mut spec.residual, |at| if at < width { at } else { at + keys });
    (Pipeline::with_keys(Box::new(probe), width + keys, column_exprs(width..width + keys)), spec)
}
