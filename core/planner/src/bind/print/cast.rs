//! Prints constants and casts.

use super::layout::{unprintable, when};
use super::query::QueryPrinter;
use super::term::{Around, PrintedTerm, TermResult, TermShape, joined, of_type, unlimited};
use crate::bind::binder::Typed;
use crate::bind::deparse::quoted;
use crate::bind::operator::is_textual;
use crate::bind::types::{restricted, with_precision};
use crate::catalog::objects::TypeRules;
use shardforge_parser::ast::{self, ExprKind};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::record::RowType;
use shardforge_value::types::type_table::oid;
use shardforge_value::types::{CastContext, DataType};

/// Whether a type has a length, a scale or a precision.
fn has_modifier(to: &Typed) -> bool {
    to.rules.domain.is_none() && (to.ty.typmod() != -1 || to.rules.precision.is_some())
}

/// Whether PostgreSQL calls a function for a cast. It relabels other values, or converts them through their text.
fn calls_function(from: &DataType, to: &Typed) -> bool {
    use DataType::{Bool, Char, Int4, InternalChar, Json, Jsonb, Name, Oid, Row};
    let is_oid = |ty: &DataType| matches!(ty, Oid | Int4) || ty.names_objects();
    match (from, &to.ty) {
        (_, target_type) if to.rules.domain.is_some() || target_type.element().is_some() => false,
        _ if has_modifier(to) => true,
        (_, target_type)
            if from.oid() == target_type.oid() || is_oid(from) && is_oid(target_type) =>
        {
            false
        }
        (Json, Jsonb) | (Jsonb, Json) | (Row(_), _) => false,
        (Bool | Char(_) | Name | InternalChar, target_type) if is_textual(target_type) => true,
        (_, Name | InternalChar | DataType::Regclass) => !from.names_objects(),
        (_, target_type) => {
            !is_textual(from) && !is_textual(target_type) || target_type.oid() == oid::XML
        }
    }
}

impl QueryPrinter<'_, '_> {
    /// Returns the name of a value's domain, or of its type with the modifier.
    pub(super) fn type_name(&self, value: &Typed) -> String {
        match (value.rules.domain, value.rules.precision) {
            (Some(oid), _) => self.spelling.defined_type(oid),
            (None, Some(precision)) => with_precision(&value.ty, precision),
            (None, None) => self.spelling.type_name(&value.ty),
        }
    }

    /// Prints a constant, or a string that is converted at each use.
    pub(super) fn constant(&self, value: Typed) -> TermResult {
        let (datum, ty) = match &value.expr {
            Expr::Const(datum, _) => (datum, &value.ty),
            Expr::Cast { expr, .. } if let Expr::Const(datum, ty) = &**expr => (datum, ty),
            _ => return Err(unprintable()),
        };
        let (bare, has_type) = match (datum, ty) {
            (Datum::Null, _) => ("NULL".to_owned(), false),
            (Datum::Bool(truth), _) => (truth.to_string(), true),
            (Datum::Int4(integer @ 0..), DataType::Int4) => (integer.to_string(), true),
            _ => {
                let text = datum.to_text(ty, &self.spelling.options)?;
                let is_decimal = matches!(ty, DataType::Numeric { .. })
                    && text.contains('.')
                    && !text.starts_with('-');
                (if is_decimal { text } else { quoted(&text) }, is_decimal)
            }
        };
        let text = match has_type || value.ty == DataType::Unknown && !datum.is_null() {
            true => bare.clone(),
            false => format!("{bare}::{}", self.type_name(&value)),
        };
        Ok(PrintedTerm::new(text, TermShape::Constant(bare), value))
    }

    /// Gives a literal the base type of `to`, and the fields of `ROW(…)` their types. Other casts stay hidden.
    pub(super) fn typed(&mut self, term: PrintedTerm, to: &Typed) -> TermResult {
        match (term.kind, &to.ty) {
            (TermShape::Collated(inner, name), _) => {
                self.typed(*inner, to).map(|operand| self.collated(operand, name))
            }
            (TermShape::Row(fields), DataType::Row(row)) if row.oid != 0 => {
                self.typed_row(fields, row, to)
            }
            (TermShape::Constant(_), ty)
                if term.value.ty == DataType::Unknown
                    && !matches!(ty, DataType::Unknown | DataType::Any) =>
            {
                self.literal(term.value, to)
            }
            (kind, _) => Ok(PrintedTerm { kind, ..term }),
        }
    }

    /// As [`Self::typed`], for a value that is assigned to a column or used as a count. If it needs an implicit cast, that is
    /// not printed, but the term keeps the parentheses that it would have as the operand.
    pub(super) fn stored_as(&mut self, term: PrintedTerm, to: &Typed) -> TermResult {
        let term = self.typed(term, to)?;
        let is_same =
            term.value.ty.oid() == to.ty.oid() && to.ty.typmod() == -1 || term.value.ty == to.ty;
        Ok(if is_same {
            term
        } else {
            PrintedTerm { text: self.operand(&term, Around::Other), ..term }
        })
    }

    /// Parses an untyped literal as the type of `to`, and prints it as a constant of that type without its modifier.
    fn literal(&mut self, value: Typed, to: &Typed) -> TermResult {
        let plain = to.ty.without_modifier();
        let mut read = self.binder.with_interval_fields(value.clone(), &to.ty, to.rules)?;
        // Try the type without its modifier first. A stored definition has recorded the value under the type with it.
        for ty in [&plain, &to.ty] {
            if read.ty == DataType::Unknown || !matches!(read.expr, Expr::Const(..)) {
                read = self.binder.converted(value.clone(), ty, CastContext::Explicit)?;
            }
        }
        if plain == DataType::Interval && matches!(read.expr, Expr::Const(..)) {
            read.expr = restricted(read.expr, &plain, TypeRules { domain: None, ..to.rules });
        }
        read.expr = read.expr.normalized();
        // An array of a domain is no domain. An interval is read with its fields.
        let rules = match plain {
            DataType::Array(_) => self.base_of(to).rules,
            DataType::Interval => TypeRules { domain: None, ..to.rules },
            _ => TypeRules::default(),
        };
        self.constant(Typed { ty: plain, rules, ..read })
    }

    /// Returns the type of a value without its domain and modifier. The elements of an array keep their domain.
    pub(super) fn base_of(&self, value: &Typed) -> Typed {
        let mut base = of_type(&value.ty.without_modifier());
        if let DataType::Array(_) = value.ty {
            base.rules.domain = self.binder.array_rules(&value.ty, value.rules).domain;
        }
        base
    }

    /// Prints `ROW(…)` with each field cast to its type in `row`. A field that the type has got later is NULL.
    fn typed_row(&mut self, fields: Vec<PrintedTerm>, row: &RowType, to: &Typed) -> TermResult {
        let places = self.binder.former_places(row, fields.len());
        let mut all = Vec::new();
        for (at, ty) in row.types().enumerate() {
            let place =
                places.as_ref().map_or(Some(at), |places| places.get(at).copied().flatten());
            let to = of_type(ty).ruled(row.rules_at(at));
            all.push(match place.and_then(|place| fields.get(place)) {
                Some(field) if has_modifier(&to) => self.cast(field.clone(), &to)?,
                Some(field) => self.coerced(field.clone(), &to)?,
                None => self.null(&to)?,
            });
        }
        Ok(PrintedTerm::new(self.row(&all), TermShape::Closed, of_type(&to.ty)))
    }

    /// Prints NULL with a type.
    pub(super) fn null(&self, to: &Typed) -> TermResult {
        self.constant(Typed { expr: Expr::constant(Datum::Null), ..self.base_of(to) })
    }

    /// Prints an implicit cast to the type or domain of `to`, if the term has another one.
    pub(super) fn coerced(&mut self, term: PrintedTerm, to: &Typed) -> TermResult {
        let to = unlimited(to);
        let term = self.typed(term, &to)?;
        let is_vector = matches!(term.value.ty, DataType::Int2Vector | DataType::OidVector);
        let is_same = term.value.declared_oid() == to.declared_oid()
            || is_vector && term.value.ty.element() == to.ty.element();
        if is_same || to.ty.is_pseudo() && to.ty.user_oid().is_none() {
            return Ok(term);
        }
        self.cast(term, &to)
    }

    /// Prints `term::type` as PostgreSQL shows it in a definition. Omits the cast if the term already has the type of `to`.
    /// Only the type and the rules of `to` count, not its expression.
    pub(super) fn cast(&mut self, term: PrintedTerm, to: &Typed) -> TermResult {
        // COLLATE moves behind the cast. It is dropped if the new type has no collation.
        if let TermShape::Collated(inner, name) = term.kind {
            let cast = self.cast(*inner, to)?;
            return Ok(if is_textual(to.ty.innermost()) {
                self.collated(cast, name)
            } else {
                cast
            });
        }

        // A literal or `ROW(…)` takes the type directly. A row that has got a named type shows it.
        let is_constructor = matches!(term.kind, TermShape::Row(_));
        let mut term = self.typed(term, to)?;
        let type_name = self.type_name(to);
        if is_constructor && matches!(term.kind, TermShape::Closed) && to.rules.domain.is_none() {
            term.text.extend(["::", &type_name]);
        }
        if self.type_name(&term.value) == type_name || to.ty == DataType::Record {
            return Ok(term);
        }

        // A constant that only gets a modifier has one cast: `'a'::character varying(3)`.
        let operand = match &term.kind {
            TermShape::Constant(bare) if term.value.declared_oid() == to.declared_oid() => {
                bare.clone()
            }
            _ => self.grouped(self.operand(&term, Around::Other)),
        };

        // The shape decides whether an enclosing expression needs parentheses. The value only carries the type.
        let shape = match calls_function(&term.value.ty, to) {
            true => TermShape::Call,
            false if term.is_simple(Around::Other) => TermShape::Closed,
            false => TermShape::Open,
        };
        let value = Typed { expr: Expr::Column(0), position: term.value.position, ..to.clone() };
        Ok(PrintedTerm::new(format!("{operand}::{type_name}"), shape, value))
    }

    /// Prints `operand::type`. The cast of `ARRAY[…]` applies to its elements.
    pub(super) fn written_cast(
        &mut self,
        operand: &ast::Expr,
        to: &Typed,
        indent: usize,
    ) -> TermResult {
        let (ExprKind::Array(items), DataType::Array(element)) = (&operand.kind, &to.ty) else {
            return self.term(operand, indent).and_then(|term| self.cast(term, to));
        };
        let element = of_type(element).ruled(self.binder.element_rules(to.rules));
        let array = of_type(&to.ty).ruled(self.binder.array_rules(&to.ty, to.rules));
        let mut all = Vec::new();
        for item in items {
            let is_array = matches!(item.kind, ExprKind::Array(_))
                || !to.ty.is_nested() && self.binder.type_of(item)?.ty.element().is_some();
            all.push(self.written_cast(item, if is_array { &array } else { &element }, indent)?);
        }
        let label = format!("::{}", self.type_name(&array));
        let text = format!("ARRAY[{}]{}", joined(&all), when(all.is_empty(), &label));
        self.cast(PrintedTerm::new(text, TermShape::Closed, array), to)
    }
}
