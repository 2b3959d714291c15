//! A realm is a group of generated tables with its own clients and its own history. This module starts and checks realms.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use shardforge_core::base::rng::Rng;
use shardforge_io_sim::{ClientScript, World};

use super::claims::{Transcript, check_audit, claims};
use super::client::ModelClient;
use super::design::RealmDesign;
use super::order::search;
use super::state::{Sentence, Tables, Verb};
use super::terms::{Drawing, one_of};
use super::transactions::{Agenda, Guarantee, audit, overwrite, single_query};
use crate::finding::{Checker, Reporter, Violation};
use crate::history::{Span, TxnOutcome};
use crate::optional_workloads::{Extra, Setting};
use crate::retry::{retry, wait};
use crate::workload::scripted::once;

/// An audit follows so many unknown outcomes. Each of them doubles the states that the search must consider.
const DOUBTS_MAX: usize = 3;

/// The state that the clients of a realm share.
#[derive(Debug)]
pub(crate) struct Realm {
    extra: Extra,
    design: RealmDesign,
    /// The statements that have created the tables, and their result.
    schema: String,
    first: Tables,
    history: Vec<Transcript>,
    /// The number of commits with writes, and that of the unknown outcomes since the last audit.
    age: i32,
    doubts: usize,
    /// Whether the clients only read after the faults, so that they repair nothing.
    rests: bool,
    pub(super) rng: Rng,
    /// The exported snapshots, with the times of their transactions.
    pub(super) snapshots: Vec<(String, Span)>,
    /// The first error that no statement may have, and the last one of any kind.
    pub(super) odd_error: Option<String>,
    pub(super) last_error: String,
    /// Whether the search for an order has reached its limit.
    pub(crate) is_undecided: bool,
}

impl Realm {
    fn new(seed: u64, extra: Extra) -> Self {
        let name = format!("{extra:?}").to_lowercase();
        let mut rng = Rng::stream(seed, &format!("realm {name}"));
        let design = RealmDesign::draw(&mut rng, &name, extra == Extra::Archive);
        let (schema, first) = design.create(&mut rng);
        Self {
            extra,
            design,
            schema,
            first,
            history: Vec::new(),
            age: 0,
            doubts: 0,
            rests: rng.chance(0.5),
            rng,
            snapshots: Vec::new(),
            odd_error: None,
            last_error: String::new(),
            is_undecided: false,
        }
    }

    fn drawing(&mut self) -> Drawing<'_> {
        Drawing::new(&self.design, &mut self.rng, self.age)
    }

    /// Draws the next transaction of a client.
    /// `is_healed` means that the faults have ended. An audit reads all tables, which settles the unknown outcomes.
    pub(super) fn draw(&mut self, is_healed: bool) -> Agenda {
        if DOUBTS_MAX <= self.doubts || self.design.is_weak && self.rng.chance(0.08) {
            audit(&mut self.drawing())
        } else if is_healed && self.rests {
            single_query(&mut self.drawing())
        } else {
            one_of(&mut self.rng, &self.design.patterns)(&mut self.drawing())
        }
    }

    pub(super) fn record(&mut self, transcript: Transcript) {
        match transcript.outcome {
            TxnOutcome::Committed if transcript.guarantee == Guarantee::Audit => self.doubts = 0,
            TxnOutcome::Committed => self.age += i32::from(transcript.writes()),
            TxnOutcome::Unknown => self.doubts += usize::from(transcript.writes()),
            TxnOutcome::Aborted => {}
        }
        self.history.push(transcript);
    }

    /// Searches for a serial order of the history. A weak realm writes below SERIALIZABLE, so only its audits are checked.
    fn check_history(&mut self) -> Result<(), String> {
        if !self.design.is_weak {
            self.is_undecided = !search(&self.first, &claims(&self.history))?;
            return Ok(());
        }
        let committed =
            self.history.iter().filter(|transcript| transcript.outcome == TxnOutcome::Committed);
        let mut audits = committed.filter(|transcript| transcript.guarantee == Guarantee::Audit);
        audits.try_for_each(|audit| check_audit(&self.first, audit))
    }
}

/// The realms of a run.
pub(crate) type Realms = Vec<Rc<RefCell<Realm>>>;

/// Creates the tables of the realms among `extras`.
///
/// # Errors
///
/// [`Checker::Liveness`] if that fails.
pub(crate) fn create(
    seed: u64,
    world: &mut World,
    extras: &BTreeSet<Extra>,
) -> Result<Realms, Violation> {
    let create = |extra| {
        let realm = Realm::new(seed, extra);
        retry(world, &once(&realm.design.tables[0].name, &realm.schema))?;
        Ok(Rc::new(RefCell::new(realm)))
    };
    [Extra::Model, Extra::Archive]
        .into_iter()
        .filter(|extra| extras.contains(extra))
        .map(create)
        .collect()
}

/// Returns the clients of all realms, with their numbers.
pub(crate) fn clients(realms: &Realms, setting: &Setting) -> Vec<(usize, Box<dyn ClientScript>)> {
    let mut all: Vec<(usize, Box<dyn ClientScript>)> = Vec::new();
    for realm in realms {
        let count = realm.borrow_mut().rng.between(2, 6) as usize;
        let first = realm.borrow().extra.first_client();
        for number in first..first + count {
            all.push((number, Box::new(ModelClient::new(number, realm, setting, None))));
        }
    }
    all
}

/// Reads the tables at each node, and in some runs again after VACUUM. Then writes all keys, and reads them.
/// Returns whether all of this has succeeded.
fn visit(world: &mut World, realm: &Rc<RefCell<Realm>>) -> bool {
    let client = |duties| Box::new(ModelClient::new(0, realm, &Setting::new(0), Some(duties)));
    let read = || audit(&mut realm.borrow_mut().drawing());
    for node in Vec::from_iter(world.members().iter().map(|host| host.id)) {
        world.add_client_at(node, &[], client(vec![read()]));
    }
    let mut duties = Vec::new();
    if realm.borrow_mut().rng.chance(0.5) {
        duties.extend([Agenda::single(Sentence::plain(Verb::Maintain, "VACUUM")), read()]);
    }
    duties.extend(overwrite(&mut realm.borrow_mut().drawing()));
    duties.push(read());
    wait(world, World::clients_done)
        && duties.into_iter().all(|duty| {
            world.add_client(client(vec![duty]));
            wait(world, World::clients_done)
        })
}

/// Checks the final state and the history of each realm.
///
/// # Errors
///
/// The first violation of a checker that is not muted.
pub(crate) fn check(
    realms: &Realms,
    reporter: &Reporter,
    world: &mut World,
) -> Result<(), Violation> {
    for realm in realms {
        let extra = realm.borrow().extra;
        let indexes = format!(
            "SELECT unnest(shardforge_check_table(oid)) FROM pg_class WHERE relkind = 'r' AND relname ILIKE '{extra:?}%'"
        );
        let problems = retry(world, &[indexes])?;
        let is_live = visit(world, realm);
        let mut realm = realm.borrow_mut();
        let findings = [
            (Checker::Model, realm.check_history().err()),
            (Checker::IndexAgreement, problems.first().map(|first| format!("{first:?}"))),
            (Checker::AllowedErrors, realm.odd_error.clone()),
            (Checker::Liveness, (!is_live).then(|| format!("last error: {}", realm.last_error))),
        ];
        for (checker, what) in findings {
            let Some(what) = what else { continue };
            reporter.filter(Err(Violation::new(checker, format!("{what}\n  {}", realm.schema))))?;
        }
    }
    Ok(())
}
