//! MERGE: joins the source with the target, locks the target rows that change, and performs the actions.

use super::dml::{Changed, access_of};
use super::find::{LOOKS_MAX, WideRow, are_locked, changed_too_often};
use super::lock::named_row;
use super::operators::{build, collect};
use super::run::Run;
use super::write::{OldRow, TableWriter};
use crate::auth::privilege;
use crate::base::error::{SqlError, sqlstate};
use crate::replica::request::LockMode;
use crate::row::datum::Row;
use crate::sql::catalog::table_access::TableAccess;
use crate::sql::parse::ast::TriggerKind;
use crate::sql::plan::{MergeAction, MergePlan};
use std::collections::BTreeSet;
use std::rc::Rc;

/// The rows of the join that have an action: those with a target row, and those without one.
#[derive(Default)]
struct Chosen<'a> {
    matched: Vec<WideRow>,
    actions: Vec<&'a MergeAction>,
    new: Vec<(&'a MergeAction, Row)>,
}

pub(super) async fn merge(
    plan: &MergePlan,
    known: Option<&Rc<TableAccess>>,
    run: &Run,
) -> Result<Changed, SqlError> {
    run.context.open.check_writable("MERGE")?;
    let access = access_of(known, &plan.source.table);
    for _ in 0..LOOKS_MAX {
        let look = run.begin_look();
        let chosen = choose(plan, run).await?;
        if are_locked(&chosen.matched, &access, LockMode::Exclusive, run).await? {
            for (action, (old, _)) in chosen.actions.iter().zip(&chosen.matched) {
                let command = if action.event == Some(TriggerKind::DELETE) {
                    privilege::DELETE
                } else {
                    privilege::UPDATE
                };
                super::rules::check_policies(&access, &run.context, (command, false), &old.values)
                    .await?;
            }
            return perform(plan, chosen, TableWriter::for_changes(&run.context, access), run)
                .await;
        }
        run.look_again(look).await?;
    }
    Err(changed_too_often())
}

async fn choose<'a>(plan: &'a MergePlan, run: &Run) -> Result<Chosen<'a>, SqlError> {
    let (first, mut chosen, mut seen) = (plan.source.first, Chosen::default(), BTreeSet::new());
    let end = first + plan.source.table.columns.len();
    for wide in collect(&mut build(&plan.source.plan), run).await? {
        run.context.tick(1).await;
        let (target, mut found) = (wide.get(end).and_then(named_row), None);
        for action in plan.actions.iter().filter(|action| action.matched == target.is_some()) {
            if run.passes(action.condition.as_ref(), &wide).await? {
                found = Some(action);
                break;
            }
        }
        let Some(action) = found.filter(|action| action.event.is_some()) else { continue };
        let Some((version, key)) = target else {
            chosen.new.push((action, wide));
            continue;
        };
        if !seen.insert(key.clone()) {
            let message = "MERGE command cannot affect row a second time";
            return Err(SqlError::new(sqlstate::CARDINALITY_VIOLATION, message)
                .hint("Ensure that not more than one source row matches any one target row."));
        }
        chosen.matched.push((OldRow { key, version, values: wide[first..end].to_vec() }, wide));
        chosen.actions.push(action);
    }
    Ok(chosen)
}

async fn perform(
    plan: &MergePlan,
    chosen: Chosen<'_>,
    mut writer: TableWriter<'_>,
    run: &Run,
) -> Result<Changed, SqlError> {
    let (mut changed, target) = (
        Changed::default(),
        plan.source.first..plan.source.first + plan.source.table.columns.len(),
    );
    let matched = chosen
        .actions
        .into_iter()
        .zip(chosen.matched)
        .map(|(action, (old, wide))| (action, Some(old), wide));
    for (action, old, mut wide) in
        matched.chain(chosen.new.into_iter().map(|(action, wide)| (action, None, wide)))
    {
        let mut new = wide[target.clone()].to_vec();
        run.assign(&action.values, &wide, &mut new).await?;
        match &old {
            Some(old) if action.event == Some(TriggerKind::DELETE) => {
                if !writer.delete(old).await? {
                    continue;
                }
            }
            Some(old)
                if writer
                    .complete_update(old, &mut new, action.values.iter().map(|(at, _)| *at))
                    .await? =>
            {
                writer.update(old, &new).await?
            }
            None if writer.complete(&mut new).await? => writer.insert(&new).await?,
            _ => continue, // skipped by a trigger
        }
        wide.splice(target.clone(), new);
        changed.add(plan.returning.as_deref(), &wide, run).await?;
    }
    writer.finish().await.map(|()| changed)
}
