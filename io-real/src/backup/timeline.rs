//! Finds and verifies the backups that lead to a point in time.

use std::collections::VecDeque;

use futures_util::{StreamExt, stream};
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::replica::periods::{ClockHistory, UnmappedTime};

use super::target::{ALL_KINDS, FILES_AT_ONCE, Manifest, Target, name_in, name_of};
use crate::security::Fallible;

const BASES: [&str; 2] = ["full", "incremental"];
const TOO_EARLY: &str =
    "no backup is as old as that time: `shardforge verify` shows the times that can be restored";

/// A state whose files are verified.
pub struct Point {
    /// At least one backup, newest first.
    pub chain: Vec<Manifest>,
    /// Later changes do not belong to it.
    pub up_to: Timestamp,
}

impl Point {
    /// Returns the time of the clocks at this state.
    pub fn time(&self) -> jiff::Timestamp {
        self.chain[0].time_of(self.up_to)
    }
}

impl Target {
    /// Returns the newest complete backup of some kinds up to a timestamp.
    pub async fn newest(&self, kinds: &[&str], up_to: Timestamp) -> Fallible<Option<Manifest>> {
        let last = name_of(up_to);
        for folder in self
            .folders(kinds)
            .await?
            .iter()
            .rev()
            .filter(|folder| name_in(folder) <= last.as_str())
        {
            if let Some(manifest) = self.complete(folder).await? {
                return Ok(Some(manifest));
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
        let first = chain[0].at();
        let mut problem = None;

        // Read and verify the later backups that contain changes, several at a time.
        let later = self
            .folders(&["changes", "incremental"])
            .await?
            .into_iter()
            .filter(|folder| name_of(first).as_str() < name_in(folder));
        let read = async |folder: String| -> Fallible<_> {
            let found = self.complete(&folder).await?;
            let found = found.filter(|manifest| manifest.after.is_some_and(|after| after < up_to));
            self.verify(found.as_slice()).await.map(|()| found)
        };
        let mut segments = stream::iter(later).map(read).buffered(FILES_AT_ONCE);

        // Extend the chain with each segment that continues it. Such a segment also clears an earlier problem.
        while chain[0].at() < up_to
            && let Some(next) = segments.next().await
        {
            match next {
                Ok(Some(segment))
                    if segment.after <= Some(chain[0].at()) && segment.descends_from(&chain[0]) =>
                {
                    problem = None;
                    chain.push_front(segment);
                }
                Ok(Some(segment)) => {
                    problem = problem
                        .or(Some(format!("the changes before {} are missing", segment.folder)))
                }
                Ok(None) => {}
                Err(error) => problem = problem.or(Some(error.to_string())),
            }
        }
        Ok((Point { up_to: up_to.clamp(first, chain[0].at()), chain: chain.into() }, problem))
    }

    /// Returns the state of a named backup, or that at a time, or else the newest one. The error names the last time that can be reached.
    pub async fn point(&self, name: Option<&str>, clock_ms: Option<u64>) -> Fallible<Point> {
        if let Some(clock_ms) = clock_ms {
            return self.point_at(self.timestamp_at(clock_ms).await?).await;
        }
        if let Some(folder) = name.filter(|name| name.starts_with("changes/")) {
            let segment = self.manifest(folder.trim_end_matches('/')).await?;
            return self.clone().of_cluster(segment.cluster).await?.point_at(segment.at()).await;
        }
        let (point, problem) =
            self.follow(name, name.map_or(Timestamp::MAX, |_| Timestamp::ZERO)).await?;
        match problem {
            Some(problem) => Err(unreached(&point, &problem).into()),
            None => Ok(point),
        }
    }

    /// Returns the timestamp at which the clocks have shown a time. The newest clock history that reaches back so far decides.
    async fn timestamp_at(&self, clock_ms: u64) -> Fallible<Timestamp> {
        let mut before = Timestamp::MAX;
        while let Some((manifest, history)) = self.history_before(before).await? {
            let advice = "choose another time, or a folder with --backup";
            match history.timestamp_at(clock_ms, manifest.at()) {
                Ok(at) if at <= manifest.at() || before == Timestamp::MAX => return Ok(at),
                Ok(_) => {
                    return Err(format!("no backup has the clocks of that time: {advice}").into());
                }
                Err(UnmappedTime::Early(first)) => before = first.min(manifest.at()),
                Err(reason @ UnmappedTime::Repeated) => {
                    return Err(format!("{reason}: {advice}").into());
                }
                Err(reason @ UnmappedTime::Skipped(end)) => {
                    let last = manifest.time_of(end.previous());
                    return Err(format!(
                        "{reason}: {advice}; the last reliable time before that is {last}"
                    )
                    .into());
                }
            }
        }
        // This reports a missing key.
        self.newest(&BASES, Timestamp::MAX).await?;
        Err(TOO_EARLY.into())
    }

    /// Returns the newest intact manifest below a timestamp that has a clock history.
    async fn history_before(
        &self,
        before: Timestamp,
    ) -> Fallible<Option<(Manifest, ClockHistory)>> {
        let end = name_of(before);
        for folder in self
            .folders(&ALL_KINDS)
            .await?
            .iter()
            .rev()
            .filter(|folder| name_in(folder) < end.as_str())
        {
            match self.complete(folder).await {
                Ok(Some(manifest)) => {
                    if let Some(history) = manifest.history().filter(|_| manifest.at() < before) {
                        return Ok(Some((manifest, history)));
                    }
                }
                Err(error) if error.is::<object_store::Error>() => return Err(error),
                Ok(None) | Err(_) => {}
            }
        }
        Ok(None)
    }

    async fn point_at(&self, time: Timestamp) -> Fallible<Point> {
        let mut before = Timestamp::from_unix_ms(time.unix_ms() + 1);
        let mut damage = None;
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
        Err(damage.as_deref().unwrap_or(TOO_EARLY).into())
    }

    /// Verifies a continuous backup. Returns the intervals that can be restored, and a sentence for each gap or damaged file.
    pub async fn intervals(&self) -> Fallible<(Vec<[jiff::Timestamp; 2]>, Vec<String>)> {
        let mut all = Vec::<[jiff::Timestamp; 2]>::new();
        let mut problems = Vec::new();
        let mut next = Timestamp::MAX;
        let mut verified_from = None;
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
                            .map(|problem| unreached(&point, problem)),
                    );
                    let end = all
                        .pop_if(|_| verified_from == Some(point.up_to))
                        .map_or(point.time(), |later| later[1]);
                    all.push([base.time(), end]);
                    verified_from = Some(base.at());
                }
                Err(error) => problems.push(error.to_string()),
            }
            next = base.at().min(next.previous());
        }
        all.reverse();
        Ok((all, problems))
    }
}

fn unreached(point: &Point, problem: &str) -> String {
    format!("{problem}; the last time that can be restored before that is {}", point.time())
}
