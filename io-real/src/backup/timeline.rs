//! Finds and verifies the backups that lead to a point in time, and removes those that no recent point needs.

use std::collections::VecDeque;

use futures_util::{StreamExt, stream};
use shardforge_core::base::timestamp::Timestamp;

use super::target::{FILES_AT_ONCE, Manifest, Target, name_in, name_of, time_of};
use crate::security::Fallible;

const BASES: [&str; 2] = ["full", "incremental"];

/// A state whose files are verified.
pub struct Point {
    /// At least one backup, newest first.
    pub chain: Vec<Manifest>,
    /// Later changes do not belong to it.
    pub up_to: Timestamp,
}

impl Target {
    /// Returns the newest complete backup of some kinds up to a timestamp.
    pub async fn newest(&self, kinds: &[&str], up_to: Timestamp) -> Fallible<Option<Manifest>> {
        let last = name_of(up_to);
        for folder in
            self.folders(kinds).await?.iter().rev().filter(|own| name_in(own) <= last.as_str())
        {
            if self.has(folder).await? {
                return self.manifest(folder).await.map(Some);
            }
        }
        Ok(None)
    }

    /// Verifies a backup and the changes after it, up to a timestamp. Returns the last state that it reaches, and what is wrong after that.
    async fn follow(
        &self,
        base: Option<&str>,
        up_to: Timestamp,
    ) -> Fallible<(Point, Option<String>)> {
        let mut chain = VecDeque::from(self.chain(base).await?);
        self.verify(chain.make_contiguous()).await?;
        let (first, mut problem) = (chain[0].at(), None);
        let later = self
            .folders(&["changes", "incremental"])
            .await?
            .into_iter()
            .filter(|own| name_of(first).as_str() < name_in(own));
        let read = async |folder: String| -> Fallible<_> {
            let found =
                if self.has(&folder).await? { Some(self.manifest(&folder).await?) } else { None };
            let found = found.filter(|own| own.after.is_some_and(|after| after < up_to));
            self.verify(found.as_slice()).await.map(|()| found)
        };
        let mut segments = stream::iter(later).map(read).buffered(FILES_AT_ONCE);
        while chain[0].at() < up_to
            && let Some(next) = segments.next().await
        {
            match next {
                Ok(Some(own))
                    if own.after <= Some(chain[0].at()) && own.cluster == chain[0].cluster =>
                {
                    problem = None;
                    chain.push_front(own);
                }
                Ok(Some(own)) => {
                    problem =
                        problem.or(Some(format!("the changes before {} are missing", own.folder)))
                }
                Ok(None) => {}
                Err(error) => problem = problem.or(Some(error.to_string())),
            }
        }
        Ok((Point { up_to: up_to.clamp(first, chain[0].at()), chain: chain.into() }, problem))
    }

    /// Returns the state of a named backup, or that at a time, or else the newest one. The error names the last time that can be reached.
    pub async fn point(&self, name: Option<&str>, time: Option<Timestamp>) -> Fallible<Point> {
        let Some(time) = time else {
            let (point, problem) =
                self.follow(name, name.map_or(Timestamp::MAX, |_| Timestamp::ZERO)).await?;
            return problem
                .map(|own| unreached(&point, &own))
                .map_or(Ok(point), |own| Err(own.into()));
        };
        let (mut before, mut damage) = (Timestamp::from_unix_ms(time.unix_ms() + 1), None);
        while let Some(base) = self.newest(&BASES, before.previous()).await? {
            match self.follow(Some(&base.folder), time).await {
                Ok((point, _)) if time <= point.up_to => return Ok(point),
                Ok((point, problem)) => {
                    return Err(unreached(
                        &point,
                        problem
                            .or(damage)
                            .as_deref()
                            .unwrap_or("the backup has no changes up to that time"),
                    )
                    .into());
                }
                // The changes since an earlier backup lead to the same state.
                Err(error) => {
                    (before, damage) = (base.at().min(before.previous()), Some(error.to_string()))
                }
            }
        }
        Err(damage.as_deref().unwrap_or("no backup is as old as that time: `shardforge verify` shows the times that can be restored").into())
    }

    /// Verifies a continuous backup. Returns the intervals that can be restored, and a sentence for each gap or damaged file.
    pub async fn intervals(&self) -> Fallible<(Vec<[Timestamp; 2]>, Vec<String>)> {
        let (mut all, mut problems, mut next) =
            (Vec::<[Timestamp; 2]>::new(), Vec::new(), Timestamp::MAX);
        while let Some(base) = self.newest(&BASES, next.previous()).await? {
            match self.follow(Some(&base.folder), next).await {
                Ok((point, problem)) => {
                    let ends_early =
                        base.at() < point.up_to && point.up_to < next && next != Timestamp::MAX;
                    problems.extend(
                        problem
                            .as_deref()
                            .or(ends_early
                                .then_some("the changes up to the next backup are missing"))
                            .map(|own| unreached(&point, own)),
                    );
                    let end = all
                        .pop_if(|later| later[0] == point.up_to)
                        .map_or(point.up_to, |later| later[1]);
                    all.push([base.at(), end]);
                }
                Err(error) => problems.push(error.to_string()),
            }
            next = base.at().min(next.previous());
        }
        all.reverse();
        Ok((all, problems))
    }

    /// Removes the backups that no state from a timestamp on needs.
    pub async fn expire(&self, kept_from: Timestamp) -> Fallible<()> {
        let Some(base) = self.newest(&["full"], kept_from).await? else { return Ok(()) };
        let old = Vec::from_iter(
            self.folders(&["full", "incremental", "changes"])
                .await?
                .into_iter()
                .filter(|own| name_in(own) < name_in(&base.folder)),
        );
        // An incremental backup can begin before a full one is complete.
        for folder in self.folders(&["incremental"]).await?.iter().filter(|own| !old.contains(own))
        {
            if self.has(folder).await?
                && self.manifest(folder).await?.base.is_some_and(|own| old.contains(&own))
            {
                return Ok(());
            }
        }
        if !old.is_empty() {
            self.verify(&[base]).await?;
        }
        for folder in old {
            self.remove(&folder).await?;
        }
        Ok(())
    }
}

fn unreached(point: &Point, problem: &str) -> String {
    format!("{problem}; the last time that can be restored before that is {}", time_of(point.up_to))
}
