//! Prints calls, with the casts of their arguments.

use super::clauses::direction;
use super::layout::{Printed, after, listed, unprintable, when};
use super::query::QueryPrinter;
use super::term::{Around, PrintedTerm, TermResult, TermShape, joined, of_type, unlimited};
use crate::bind::binder::Typed;
use crate::bind::form::plain_form;
use crate::bind::hypothetical::is_hypothetical;
use crate::bind::polymorphic::{ActualDomains, ActualTypes, is_generic};
use crate::bind::registry::Candidate;
use crate::bind::reserved::has_reserved_signature;
use crate::bind::routine::{declared, places, unnamed};
use crate::bind::types::common;
use crate::catalog::objects::TypeRules;
use shardforge_base::error::SqlError;
use shardforge_base::identifier::quote_ident;
use shardforge_parser::ast::{ExprKind, FunctionCall, ParameterMode};
use shardforge_value::expr::Expr;
use shardforge_value::functions::BindHook;
use shardforge_value::types::DataType;
use shardforge_value::types::type_table::oid;

/// Returns the string in a constant.
pub(super) fn string_of(term: &PrintedTerm) -> &str {
    if let Expr::Const(datum, _) = &term.value.expr {
        datum.as_str().unwrap_or_default()
    } else {
        ""
    }
}

impl QueryPrinter<'_, '_> {
    /// Prints a call whose result is `value`.
    pub(super) fn call(&mut self, call: &FunctionCall, value: &Typed, indent: usize) -> TermResult {
        let chosen = self.binder.overload_of(call);
        if let Some(kind) = plain_form(call).filter(|_| chosen.is_none()) {
            return self.form(kind, call, &Default::default(), value, indent);
        }

        // Print the arguments and the keys of WITHIN GROUP, and find the types that the function takes.
        let nodes =
            call.args.iter().map(unnamed).chain(call.within_group.iter().map(|key| &key.expr));
        let args = nodes.map(|node| self.term(node, indent)).collect::<Result<Vec<_>, _>>()?;
        let types = match &chosen {
            Some(candidate) => self.argument_types(call, candidate, &args),
            None if is_hypothetical(call) => hypothetical_types(&args)?,
            None => return self.special_call(call, args, value),
        };
        let of = |text| Ok(PrintedTerm::new(text, TermShape::Call, value.clone()));

        // A call that was written with keywords keeps that syntax, where PostgreSQL does.
        if call.is_keyword {
            let plain =
                args.iter().zip(&types).map(|(argument, to)| self.typed(argument.clone(), to));
            let plain = plain.collect::<Result<Vec<_>, _>>()?;
            if let Some(text) = self.with_keywords(&call.name.name().text, &plain, &types) {
                return of(text);
            }
        }

        // Add the casts, and separate the keys of WITHIN GROUP from the arguments.
        let cast = args.into_iter().zip(&types).map(|(argument, to)| {
            let argument = self.coerced(argument, to)?;
            if call.distinct {
                self.typed(argument, &of_type(&DataType::Text))
            } else {
                Ok(argument)
            }
        });
        let mut args = cast.collect::<Result<Vec<_>, _>>()?;
        let keys = args.split_off(call.args.len().min(args.len()));
        let keys = keys.into_iter().zip(&call.within_group);
        let keys = keys.map(|(key, item)| self.as_key(key) + direction(item));
        let keys = Vec::from_iter(keys).join(", ");
        // A key that repeats an argument has its cast.
        let order = listed(&call.order_by, &mut |item| {
            let key = match call
                .args
                .iter()
                .position(|argument| *argument == item.expr)
                .and_then(|at| args.get(at))
            {
                Some(argument) => argument.clone(),
                None => self.value(&item.expr, indent)?,
            };
            Ok(self.as_key(key) + direction(item))
        })?;

        // Add the schema to the name where it is needed.
        let name = match &chosen {
            Some(Candidate { routine: Some(routine), .. }) => {
                self.spelling.exact_routine_name(routine)
            }
            Some(Candidate { function, .. }) if function.name.starts_with("_pg_") => self
                .spelling
                .scope
                .qualified(crate::catalog::snapshot::INFORMATION_SCHEMA, function.name),
            Some(Candidate { function, .. }) => self
                .spelling
                .scope
                .member_name(function.oid, function.name)
                .unwrap_or_else(|| quote_ident(function.name)),
            None => call.name.name().text.clone(),
        };
        of(format!(
            "{name}({}{}{}{}{}){}",
            when(call.distinct, "DISTINCT "),
            when(call.star, "*"),
            arguments(call, chosen.as_ref(), args),
            after(" ORDER BY ", &order),
            after(") WITHIN GROUP (ORDER BY ", &keys),
            self.call_clauses(call, indent)?
        ))
    }

    /// Prints FILTER and OVER.
    pub(super) fn call_clauses(&mut self, call: &FunctionCall, indent: usize) -> Printed {
        let filter = listed(call.filter.as_slice(), &mut |condition| {
            Ok(format!(" FILTER (WHERE {})", self.filter(Some(condition), indent)?))
        })?;
        let window = listed(call.over.as_slice(), &mut |window| self.over(window, indent))?;
        Ok(filter + &after(" OVER ", &window))
    }

    /// Returns the type of each argument, in the order of the text.
    fn argument_types(
        &self,
        call: &FunctionCall,
        chosen: &Candidate,
        args: &[PrintedTerm],
    ) -> Vec<Typed> {
        let given = Vec::from_iter(args.iter().map(|argument| &argument.value));
        let Some(routine) = &chosen.routine else {
            let place = |at: usize| match call.args.get(at).map(|argument| &argument.kind) {
                Some(ExprKind::Named { name, .. }) => chosen
                    .function
                    .names
                    .iter()
                    .position(|parameter_name| *parameter_name == name.text),
                _ => Some(at),
            };
            let args = (0..args.len()).filter_map(|at| chosen.args.get(place(at)?).cloned());
            return self.parameters(&Candidate { args: args.collect(), ..chosen.clone() }, &given);
        };
        let places = places(routine, call).unwrap_or_default();
        let all =
            declared(routine, &places, !call.variadic).into_iter().zip(&places).map(|(ty, at)| {
                let domain = self.binder.parameter_domain(&routine.parameters[*at], &ty);
                (ty, domain)
            });
        self.actual(all.collect(), &given)
    }

    /// Returns the types of the parameters of a built-in function. Its elements and arrays get a common type.
    pub(super) fn parameters(&self, chosen: &Candidate, given: &[&Typed]) -> Vec<Typed> {
        let has_range =
            chosen.args.iter().any(|ty| matches!(ty.oid(), oid::ANYRANGE | oid::ANYMULTIRANGE));
        let declared = chosen.args.iter().map(|ty| match ty {
            DataType::AnyElement if !has_range => DataType::compound(oid::ANYCOMPATIBLE),
            DataType::AnyArray if !has_range => DataType::compound(oid::ANYCOMPATIBLEARRAY),
            _ => ty.clone(),
        });
        let mut all = self.actual(declared.map(|ty| (ty, None)).collect(), given);
        // The bounds of a range can have a domain.
        for ((parameter, given), ty) in all.iter_mut().zip(given).zip(&chosen.args) {
            if has_range && *ty == DataType::AnyElement && parameter.ty.oid() == given.ty.oid() {
                parameter.rules.domain = given.rules.domain;
            }
        }
        // Unlike in PostgreSQL, a path can also be text.
        for (parameter, given) in
            all.iter_mut().zip(given).filter(|_| chosen.function.hook == Some(BindHook::JsonPath))
        {
            if parameter.ty == DataType::Text
                && matches!(given.ty.oid(), oid::UNKNOWN | oid::JSONPATH)
            {
                parameter.ty = DataType::compound(oid::JSONPATH);
            }
        }
        all
    }

    /// Replaces the polymorphic ones among declared types and domains by those for which they stand.
    pub(super) fn actual(
        &self,
        declared: Vec<(DataType, Option<u32>)>,
        given: &[&Typed],
    ) -> Vec<Typed> {
        let (declared, domains): (Vec<_>, Vec<_>) = declared.into_iter().unzip();
        let types = Vec::from_iter(given.iter().map(|argument| argument.ty.clone()));
        let actual = ActualTypes::of(&declared, &types).unwrap_or_default();
        let typed = declared.iter().zip(given.iter().copied());
        let of_generic =
            ActualDomains::of(&self.binder, typed.filter(|pair| pair.1.ty != DataType::Unknown));
        let one = |(ty, domain): (&DataType, Option<u32>)| match is_generic(ty) {
            true => of_type(&actual.actual(ty).unwrap_or(DataType::Any))
                .ruled(TypeRules::of_domain(of_generic.actual(ty))),
            false => of_type(ty).ruled(TypeRules::of_domain(domain)),
        };
        declared.iter().zip(domains).map(one).collect()
    }

    /// Returns the type of the arrays of a type or domain.
    pub(super) fn array_of(&self, element: &Typed) -> Typed {
        let Typed { ty, rules, .. } = unlimited(element);
        let rules = self.binder.array_rules(ty.innermost(), rules);
        of_type(&DataType::array_of(ty)).ruled(rules)
    }

    /// Prints a call without an overload: a keyword such as COALESCE, or a cast.
    fn special_call(
        &mut self,
        call: &FunctionCall,
        mut args: Vec<PrintedTerm>,
        value: &Typed,
    ) -> TermResult {
        let name = call.name.name().text.as_str();
        let of = |text, kind| Ok(PrintedTerm::new(text, kind, value.clone()));
        match (name, &args[..]) {
            _ if call.bare => return of(name.to_uppercase(), TermShape::Closed),
            ("coalesce" | "greatest" | "least", _) => {
                let all = args.into_iter().map(|argument| self.coerced(argument, value));
                args = all.collect::<Result<_, _>>()?;
            }
            ("nullif", [left, right]) => {
                let used =
                    self.operator("=", &[&left.value, &right.value], call.name.position())?;
                let both = self.operands(&used, [left.clone(), right.clone()])?;
                // NULLIF cannot name the schema of a user's operator.
                if used.is_of_user && used.has_schema() {
                    let test = self.infix(&used, both)?.text;
                    let null = self.null(value)?.text;
                    let text = format!("CASE WHEN {test} THEN {null} ELSE {} END", left.text);
                    return of(text, TermShape::Closed);
                }
                args = both.into();
            }
            _ if call.is_keyword => {}
            (_, [only]) if has_reserved_signature(name, &[only.value.declared_oid()]) => {
                return of(format!("{}({})", quote_ident(name), only.text), TermShape::Call);
            }
            (_, [only]) => return self.cast(only.clone(), value),
            _ => return Err(unprintable()),
        }
        of(format!("{}({})", name.to_uppercase(), joined(&args)), TermShape::Closed)
    }

    /// Prints a call with keywords between its arguments. Returns `None` if PostgreSQL prints an ordinary call.
    fn with_keywords(&self, name: &str, args: &[PrintedTerm], types: &[Typed]) -> Option<String> {
        let texts = Vec::from_iter(args.iter().map(|argument| argument.text.as_str()));
        let has_pattern = types.get(1).is_some_and(|parameter| parameter.ty == DataType::Text);
        let word = |at: usize| args.get(at).map_or("", string_of);
        let operand = |at: usize| self.operand(&args[at], Around::Other);
        Some(match (name, &texts[..]) {
            ("btrim" | "ltrim" | "rtrim", [text, rest @ ..]) => {
                let side = ["BOTH", "LEADING", "TRAILING"]["blr".find(&name[..1])?];
                format!("TRIM({side}{} FROM {text})", after(" ", &rest.concat()))
            }
            ("position", [text, part]) => format!("POSITION(({part}) IN ({text}))"),
            ("substring", [text, pattern, escape]) if has_pattern => {
                format!("SUBSTRING({text} SIMILAR {pattern} ESCAPE {escape})")
            }
            ("substring", [text, start, rest @ ..]) if !has_pattern => {
                format!("SUBSTRING({text} FROM {start}{})", after(" FOR ", &rest.concat()))
            }
            ("overlay", [text, new, start, rest @ ..]) => {
                format!(
                    "OVERLAY({text} PLACING {new} FROM {start}{})",
                    after(" FOR ", &rest.concat())
                )
            }
            ("extract", [_, time])
                if word(0).chars().all(|c| c.is_ascii_lowercase() || c == '_') =>
            {
                format!("EXTRACT({} FROM {time})", word(0))
            }
            ("timezone", [_, _]) => format!("({} AT TIME ZONE {})", operand(1), operand(0)),
            ("overlaps", [a, b, c, d]) => format!("(({a}, {b}) OVERLAPS ({c}, {d}))"),
            ("normalize", [text, ..]) => format!("NORMALIZE({text}{})", after(", ", word(1))),
            ("is_normalized", _) => {
                format!("({} IS{} NORMALIZED)", operand(0), after(" ", word(1)))
            }
            ("pg_collation_for", [text]) => format!("COLLATION FOR ({text})"),
            ("xmlexists", [path, document]) => format!("XMLEXISTS(({path}) PASSING ({document}))"),
            _ => return None,
        })
    }
}

/// Returns the common type of each argument of a hypothetical-set aggregate and its key.
fn hypothetical_types(args: &[PrintedTerm]) -> Result<Vec<Typed>, SqlError> {
    let other = args.iter().cycle().skip(args.len() / 2);
    let pairs = args
        .iter()
        .zip(other)
        .take(args.len() / 2)
        .map(|(one, key)| [&key.value.ty, &one.value.ty])
        .cycle()
        .take(args.len());
    pairs
        .map(|pair| common(pair.into_iter()).map(|ty| of_type(&ty)).map_err(|_| unprintable()))
        .collect()
}

/// Joins the arguments of a call. Those for a VARIADIC parameter with a type become an array.
fn arguments(call: &FunctionCall, chosen: Option<&Candidate>, args: Vec<PrintedTerm>) -> String {
    let mut all =
        Vec::from_iter(args.into_iter().zip(&call.args).map(|(argument, node)| match &node.kind {
            ExprKind::Named { name, .. } => {
                format!("{} => {}", quote_ident(&name.text), argument.text)
            }
            _ => argument.text,
        }));
    let spread = chosen.and_then(|Candidate { routine, function, .. }| match routine {
        Some(routine) => {
            routine.inputs().position(|parameter| parameter.mode == ParameterMode::Variadic)
        }
        // PostgreSQL has an overload for a single range.
        None if function.name.ends_with("multirange") && all.len() == 1 => None,
        None => (function.variadic && function.args.last() != Some(&oid::ANY))
            .then(|| function.args.len() - 1),
    });
    if let Some(last) = all.last_mut().filter(|_| call.variadic) {
        last.insert_str(0, "VARIADIC ");
    } else if let Some(first) = spread.filter(|at| *at < all.len()) {
        let items = all.split_off(first).join(", ");
        all.push(format!("VARIADIC ARRAY[{items}]"));
    }
    all.join(", ")
}
