//! Transactions that read an earlier state: AS OF SYSTEM TIME and SET TRANSACTION SNAPSHOT.

use crate::session::Session;
use crate::transaction::Block;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::time::Wall;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::txn::types::Isolation;
use shardforge_parser::ast::{EarlierState, IsolationLevel};
use shardforge_sql::context::wire::moment_micros;
use shardforge_value::codec::text::parse_text;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::datetime::{Moment, parse_interval};

/// The timestamp at which to read.
enum Point {
    Exact(Timestamp),
    /// A time of the clocks, in microseconds since the Unix epoch.
    Clock(i128),
    /// So many microseconds after the present timestamp.
    Relative(i128),
}

impl Session {
    /// Makes the open block a read-only one that reads an earlier state, including that of the catalog.
    pub(crate) async fn set_snapshot(&mut self, source: &EarlierState) -> Result<(), SqlError> {
        let (what, is_exported) = match source {
            EarlierState::Exported(_) => ("SET TRANSACTION SNAPSHOT", true),
            EarlierState::Time(_) => ("AS OF SYSTEM TIME", false),
        };

        // The statement must be the first one of an explicit block.
        if self.transactions.block != Block::Explicit {
            let message = format!("{what} can only be used in transaction blocks");
            return Err(SqlError::new(sqlstate::NO_ACTIVE_SQL_TRANSACTION, message));
        }
        if self.transactions.open.is_some() {
            let message = format!("{what} must be called before any query");
            return Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message));
        }

        // The block needs one snapshot for all statements. AS OF SYSTEM TIME raises the isolation level for that.
        let mut modes = self.transactions.modes().unwrap_or_else(|| self.default_modes());
        if modes.isolation() == Isolation::ReadCommitted {
            if is_exported {
                let message = "a snapshot-importing transaction must have isolation level SERIALIZABLE or REPEATABLE READ";
                return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
            }
            modes.level = IsolationLevel::RepeatableRead;
        }

        // Open a read-only transaction.
        let point = self.point(source)?;
        (modes.read_only, modes.allows_stale) = (true, false);
        self.transactions.enter(Block::Explicit, Some(modes));
        let open = self.open_transaction(false).await?;
        open.reads_past.set(true);

        // Convert the point in time to a timestamp, and read the rows and the catalog as of it.
        let txns = &self.services.source;
        let choose = async |now: Timestamp| {
            let mapped = match point {
                Point::Exact(at) => Ok(at),
                Point::Clock(micros) => {
                    txns.clock_history().await?.timestamp_at(millis(micros), now)
                }
                Point::Relative(1..) => Ok(Timestamp::MAX),
                Point::Relative(micros) => {
                    txns.clock_history().await?.timestamp_ago(millis(999 - micros), now)
                }
            };
            mapped.map_err(|reason| SqlError::new(sqlstate::SNAPSHOT_TOO_OLD, reason.to_string()))
        };
        if !open.txn.read_as_of(choose).await? {
            let message = format!("{what} cannot read a state in the future");
            return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
        }
        Self::guarded(&self.inbox, self.statement_expiry(), open.load_earlier_catalog()).await
    }

    fn point(&self, source: &EarlierState) -> Result<Point, SqlError> {
        let invalid = |message: String| SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message);
        match source {
            EarlierState::Exported(name) => {
                let at = u64::from_str_radix(name, 16).ok().filter(|_| name.len() == 16);
                let at =
                    at.ok_or_else(|| invalid(format!("invalid snapshot identifier: \"{name}\"")))?;
                Ok(Point::Exact(Timestamp(at)))
            }
            EarlierState::Time(text) if text.trim_start().starts_with('-') => {
                Ok(Point::Relative(parse_interval(text)?.span()))
            }
            EarlierState::Time(text) => {
                let hot = self.settings.hot();
                let now = moment_micros(self.services.clock.now().wall);
                let moment = Moment { now, zone: &hot.zone, style: hot.style };
                let Datum::Timestamptz(micros) = parse_text(&DataType::Timestamptz, text, &moment)?
                else {
                    return Err(invalid(format!("invalid time: \"{text}\"")));
                };
                Ok(Point::Clock(i128::from(micros) - i128::from(moment_micros(Wall(0)))))
            }
        }
    }
}

/// Converts microseconds to whole milliseconds. A negative number becomes zero.
fn millis(micros: i128) -> u64 {
    u64::try_from(micros.max(0) / 1_000).unwrap_or(u64::MAX)
}
