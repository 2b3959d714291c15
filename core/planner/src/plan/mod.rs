//! Query plans: the binder's output, and the plans that the executor runs.
//!
//! A [`LogicalPlan`] describes which rows a query returns, a [`PhysicalPlan`] how they are computed, and a
//! [`Plan`] is a whole planned statement. Rows are lists of values. `Expr::Column(i)` is value `i` of an
//! operator's input, and a join's input is the left row followed by the right row.

mod counters;
mod logical;
mod parts;
mod physical;
mod pruning;
mod recheck;
mod scan;
mod statement;
mod walk;
mod window;

pub use counters::{ActualCosts, ActualRows, ActualScan};
pub use logical::{LogicalPlan, ScanSource};
pub use physical::{ColumnEstimate, Estimate, JoinMethod, PhysicalPlan};
pub use pruning::PartitionScans;
pub use recheck::Recheck;
pub use scan::{Access, KeyRange, KeySearch, Lookup, RangeBound, ScanMethod, TableScan};
pub use statement::{
    ChangeSource, ConflictPlan, ConflictUpdatePlan, DeletePlan, Field, InsertPlan, JoinSource,
    MergeAction, MergePlan, ModifySource, Plan, PlanRoot, RowCheck, RowLock, RowLockTarget,
    RowOutput, UpdatePlan,
};

pub use parts::{Aggregate, JoinType, SetCall, SortKey, Subquery, SubqueryKind};
pub use window::{Frame, FrameEnd, WindowCall};
