//! Applies collations to functions, patterns and aggregates.

use super::binder::{Binder, Typed};
use super::call::{no_function, types_of};
use super::collated::{KeyUse, nondeterministic};
use super::collation::{check_collatable, oid_of, scalar};
use super::comparable::LIKE_ESCAPE;
use super::registry::{self, Candidate, Choice};
use crate::catalog::collation::Collation;
use crate::catalog::collation::{
    C_COLLATION, CollationDefinition, DEFAULT_COLLATION, FIRST_LOCALE,
};
use crate::plan::Aggregate;
use shardforge_base::error::SqlError;
use shardforge_parser::ast::FunctionCall;
use shardforge_value::aggregate::AggregateKind;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::{FunctionId, Implementation};
use shardforge_value::types::DataType;

/// The OIDs of the functions that change the case.
const LOWER: u32 = 870;
const UPPER: u32 = 871;
const INITCAP: u32 = 872;

/// Returns a call that changes the case by the rules of a locale. `function` is the OID of `lower`, `upper` or `initcap`.
fn change_case(mut value: Expr, function: u32, locale: &CollationDefinition) -> Expr {
    if function == UPPER && locale.is_icu && locale.language() == "el" {
        let function = FunctionId::WITHOUT_GREEK_ACCENTS;
        value = Expr::Call { function, args: vec![value], ty: DataType::Text };
    }
    let how = [Datum::Oid(function), Datum::Bool(locale.is_icu), Datum::Bool(locale.is_turkic())];
    let args = [value].into_iter().chain(how.map(Expr::constant)).collect();
    Expr::Call { function: FunctionId::CHANGE_CASE, args, ty: DataType::Text }
}

/// Whether a locale changes the case by other rules than C.UTF-8.
fn has_own_case(locale: &CollationDefinition) -> bool {
    locale.is_icu || locale.is_turkic()
}

fn change_ascii_case(value: Expr, function: u32) -> Expr {
    let args = vec![value, Expr::constant(Datum::Oid(function))];
    Expr::Call { function: FunctionId::ASCII_CASE, args, ty: DataType::Text }
}

/// Returns the name of what a function does, if that needs a deterministic collation.
fn search_of(chosen: &Candidate) -> Option<&'static str> {
    Some(match chosen.function.name {
        "strpos" | "position" | "replace" | "split_part" | "starts_with" | "string_to_array"
        | "string_to_table" => "substring searches",
        "substring" if chosen.args.get(1) == Some(&DataType::Text) => "regular expressions",
        name @ ("array_remove" | "array_replace" | "hashtext" | "hashtextextended") => name,
        name if name.contains("regex") => "regular expressions",
        name if name.ends_with("like") => "LIKE",
        _ => return None,
    })
}

/// Returns the aggregate for the value that stands for a group, if a key of GROUP BY is a sort key.
pub(super) fn representative(key: &Expr) -> Option<Aggregate> {
    let Expr::Call { function: FunctionId::SORT_KEY, args, ty } = key else { return None };
    Some(Aggregate {
        kind: AggregateKind::Reduce(FunctionId::FIRST.0 as u16),
        name: "first".to_owned(),
        args: args[..1].to_vec(),
        arg_types: vec![ty.clone()],
        distinct: false,
        filter: None,
        order_by: Vec::new(),
        ty: ty.clone(),
    })
}

impl Binder<'_> {
    /// Returns the further argument that gives a routine the collation of its parameters and variables, if it needs one.
    pub(super) fn collation_argument(&self, collation: &Collation) -> Option<Expr> {
        // The collations between these two OIDs, such as "C", sort by bytes. They matter only if the database's default does not.
        let least =
            if self.default_collation.is_some() { DEFAULT_COLLATION + 1 } else { FIRST_LOCALE };
        oid_of(collation).filter(|oid| least <= *oid).map(|oid| Expr::constant(Datum::Oid(oid)))
    }

    fn has_ascii_case(&self, collation: &Collation) -> bool {
        self.names.scope().is_some_and(|scope| scope.catalog.has_ascii_case(oid_of(collation)))
    }

    /// Returns the call of a scalar function whose arguments have a collation.
    pub(super) fn collated_function(
        &self,
        chosen: &Candidate,
        mut args: Vec<Expr>,
        collation: &Collation,
    ) -> Result<Expr, SqlError> {
        let function = chosen.function;
        let name = chosen.function.name;

        // Searches, case conversions and the larger or smaller of two values depend on the locale directly.
        if let Some(what) = search_of(chosen)
            && self
                .locale(collation, "string comparison")?
                .is_some_and(|locale| !locale.is_deterministic)
        {
            return Err(nondeterministic(what));
        } else if (LOWER..=INITCAP).contains(&function.oid) && self.has_ascii_case(collation) {
            return Ok(change_ascii_case(args.swap_remove(0), function.oid));
        } else if (LOWER..=INITCAP).contains(&function.oid)
            && let Some(locale) = self.locale(collation, &format!("{name}() function"))?
            && (collation.is_some() || locale.is_icu || locale.is_turkic())
        {
            return Ok(change_case(args.swap_remove(0), function.oid, locale));
        } else if name.ends_with("_larger") || name.ends_with("_smaller") {
            return self.extreme(name.ends_with("_larger"), args, &chosen.returns, collation);
        }

        // A function that compares its arguments receives their sort keys instead.
        let purpose = match (function.implementation, name) {
            (Implementation::Compare(op), _) if !name.contains("pattern") => {
                Some(KeyUse::of(op.sign()))
            }
            (_, "bttextcmp" | "bpcharcmp" | "btarraycmp" | "citext_cmp" | "width_bucket") => {
                Some(KeyUse::Order)
            }
            (
                _,
                "array_position" | "array_positions" | "arraycontains" | "arraycontained"
                | "arrayoverlap",
            ) => Some(KeyUse::Equality),
            _ => None,
        };
        if let Some(purpose) = purpose {
            let keys = args
                .into_iter()
                .zip(&chosen.args)
                .map(|(arg, ty)| Ok(self.key_rule(collation, ty, purpose)?.key(arg)));
            args = keys.collect::<Result<_, SqlError>>()?;
        }
        Ok(Expr::call(function, args, chosen.returns.clone()))
    }

    /// Returns GREATEST or LEAST.
    pub(super) fn extreme(
        &self,
        greatest: bool,
        args: Vec<Expr>,
        ty: &DataType,
        collation: &Collation,
    ) -> Result<Expr, SqlError> {
        let rule = self.key_rule(collation, ty, KeyUse::Order)?;
        if rule.0.is_none() {
            return Ok(Expr::MinMax { greatest, args });
        }
        let args = args.into_iter().map(|arg| rule.pair(arg).expr).collect();
        Ok(Expr::Field { record: Box::new(Expr::MinMax { greatest, args }), at: 1 })
    }

    /// Applies a collation to LIKE or to a regular expression.
    pub(super) fn collated_pattern(
        &self,
        test: Expr,
        collation: &Collation,
    ) -> Result<Expr, SqlError> {
        let what = match test {
            Expr::Like { case_insensitive: true, .. } => "ILIKE",
            Expr::Like { .. } => "LIKE",
            _ => "regular expressions",
        };
        match (self.locale(collation, what)?, test) {
            (Some(locale), _) if !locale.is_deterministic => Err(nondeterministic(what)),
            (locale, Expr::Like { expr, mut pattern, escape, negated, case_insensitive: true })
                if locale.is_some_and(has_own_case) || self.has_ascii_case(collation) =>
            {
                // The escape character keeps its case, so it is replaced first.
                if let Some(escape) = escape {
                    let args = vec![*pattern, *escape];
                    *pattern = Expr::Call { function: LIKE_ESCAPE, args, ty: DataType::Text };
                }
                let [expr, pattern] = [expr, pattern].map(|value| match locale {
                    Some(locale) if has_own_case(locale) => {
                        Box::new(change_case(*value, LOWER, locale))
                    }
                    _ => Box::new(change_ascii_case(*value, LOWER)),
                });
                Ok(Expr::Like { expr, pattern, escape: None, negated, case_insensitive: false })
            }
            (_, test) => Ok(test),
        }
    }

    /// As [`Self::chosen_call`], for arguments that have a collation.
    pub(super) fn collated_call(
        &mut self,
        call: &FunctionCall,
        chosen: Candidate,
        mut args: Vec<Typed>,
        captures: Vec<usize>,
        is_procedure: bool,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let collation = self.common_collation(&args)?;
        let kind = chosen.function.aggregate();
        let name = chosen.function.name;
        if chosen.routine.as_ref().is_some_and(|routine| routine.kind() == "aggregate")
            && self.collation_argument(&collation).is_some()
        {
            return Err(SqlError::unsupported("a user-defined aggregate with this collation")
                .at(position)
                .hint("Apply COLLATE \"default\" to its arguments."));
        }

        // `min` and `max` aggregate pairs of sort key and value. The result is the value of the chosen pair.
        if matches!(kind, Some(AggregateKind::Min | AggregateKind::Max))
            && self.key_rule(&collation, &args[0].ty, KeyUse::Order)?.0.is_some()
        {
            let ty = if chosen.returns.is_string() {
                chosen.returns
            } else {
                args[0].ty.without_modifier()
            };
            let value = self.coerce(args.swap_remove(0), &ty)?;
            let pair = vec![self.key_rule(&collation, &ty, KeyUse::Order)?.pair(value.expr)];
            let Choice::One(of_rows) = registry::choose_function(name, &types_of(&pair)) else {
                return Err(no_function(name, &[ty], position));
            };
            let record = Box::new(
                self.chosen_call(call, *of_rows, pair, captures, is_procedure, position)?.expr,
            );
            return Ok(Typed::new(Expr::Field { record, at: 1 }, ty, position).collated(collation));
        }

        // DISTINCT and `mode` compare for equality. Only `count` can take sort keys instead of the values.
        for arg in args.iter_mut().filter(|_| call.distinct || kind == Some(AggregateKind::Mode)) {
            let rule = self.clause_rule(arg, KeyUse::Equality)?;
            if rule.0.is_some() && kind != Some(AggregateKind::Count) {
                return Err(nondeterministic("this aggregate").at(position));
            }
            rule.apply(arg);
        }

        // The result keeps the collation, unless it has a row type that no argument has.
        let types = types_of(&args);
        let result = self.chosen_call(call, chosen, args, captures, is_procedure, position)?;
        let is_other_row = matches!(scalar(&result.ty), DataType::Row(_))
            && types.iter().all(|ty| scalar(ty) != scalar(&result.ty));
        Ok(result.collated(collation.filter(|_| !is_other_row)))
    }

    /// Returns the result of COLLATION FOR.
    pub(super) fn collation_for(&self, value: &Typed) -> Result<Datum, SqlError> {
        check_collatable(&value.ty)?;
        let usual = match value.ty {
            DataType::Unknown => None,
            DataType::Name => Some(C_COLLATION),
            _ => Some(DEFAULT_COLLATION),
        };
        let name = oid_of(&value.collation)
            .or(usual)
            .and_then(|oid| self.names.scope()?.shown_collation(oid));
        Ok(name.as_deref().map_or(Datum::Null, Datum::text))
    }
}
