//! Decides when alarms begin and end, and when a recovery strategy is applied.

use std::collections::BTreeMap;
use std::time::Duration;

use super::error::{DatabaseError, Problem, RecoveryStrategy};
use crate::knob;
use shardforge_base::time::Mono;

/// A step that the node performs, logs and counts.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum RecoveryAction {
    /// A problem has begun.
    Raise(DatabaseError),
    /// A problem has ended.
    Clear(DatabaseError),
    /// An attempt to end a problem.
    Apply(RecoveryStrategy),
}

#[derive(Debug)]
struct Incident {
    error: DatabaseError,
    next_attempt: Mono,
    pause: Duration,
}

/// The open problems of a node.
#[derive(Debug, Default)]
pub struct RecoveryCoordinator {
    incidents: BTreeMap<Problem, Incident>,
}

impl RecoveryCoordinator {
    /// Takes all current problems with their contexts, and returns the actions that are due.
    pub fn update(
        &mut self,
        now: Mono,
        problems: BTreeMap<Problem, String>,
    ) -> Vec<RecoveryAction> {
        let ended = self.incidents.extract_if(.., |problem, _| !problems.contains_key(problem));
        let mut actions: Vec<_> =
            ended.map(|(_, incident)| RecoveryAction::Clear(incident.error)).collect();
        for (problem, context) in problems {
            let error = DatabaseError { problem, context };
            let incident = self.incidents.entry(problem).or_insert_with(|| {
                actions.push(RecoveryAction::Raise(error.clone()));
                Incident {
                    error: error.clone(),
                    next_attempt: now,
                    pause: knob::recovery_pause_min(),
                }
            });
            if incident.next_attempt <= now {
                actions.push(RecoveryAction::Apply(error.recovery_strategy()));
                incident.next_attempt =
                    if error.should_retry() { now + incident.pause } else { Mono::MAX };
                incident.pause = knob::recovery_pause_max().min(2 * incident.pause);
            }
            incident.error = error;
        }
        actions
    }

    /// The problems of the last update.
    pub fn alarms(&self) -> impl Iterator<Item = &DatabaseError> {
        self.incidents.values().map(|incident| &incident.error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_back_off_and_an_alarm_is_raised_and_cleared_once() {
        let mut coordinator = RecoveryCoordinator::default();
        let problems = || {
            [Problem::DiskFull, Problem::NoQuorum].map(|problem| (problem, String::new())).into()
        };
        let counts: Vec<_> = (0..8)
            .map(|n| {
                coordinator.update(Mono::ZERO + n * knob::recovery_pause_min(), problems()).len()
            })
            .collect();
        assert_eq!(counts, [4, 1, 0, 1, 0, 0, 0, 1]);
        let last = coordinator.update(Mono::MAX, BTreeMap::new());
        assert!(matches!(last[..], [RecoveryAction::Clear(_), RecoveryAction::Clear(_)]));
        assert_eq!(coordinator.alarms().count(), 0);
    }
}
