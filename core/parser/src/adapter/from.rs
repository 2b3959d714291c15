//! Converts FROM: tables, subqueries, functions and joins.

use sqlparser::ast as sp;

use super::call::plain_call;
use super::lower::{Lower, refuse, start};
use super::place::start_of_table;
use super::rewrite::{NO_ALIAS, ROWS_FROM};
use crate::ast::{
    Expr, ExprKind, FunctionTable, Join, JoinConstraint, JoinKind, Literal, Name, ObjectName,
    Query, SelectItem, SetBody, TableAlias, TableRef, TypeName,
};
use crate::error::{error_near, unsupported};
use shardforge_base::error::SqlError;

impl Lower<'_> {
    /// Converts the items of FROM.
    pub(super) fn from(self, items: Vec<sp::TableWithJoins>) -> Result<Vec<TableRef>, SqlError> {
        items.into_iter().map(|item| self.table_with_joins(item)).collect()
    }

    /// Converts a table and the joins that follow it.
    pub(super) fn table_with_joins(self, item: sp::TableWithJoins) -> Result<TableRef, SqlError> {
        let sp::TableWithJoins { relation, joins } = item;
        let mut left = self.table_factor(relation)?;
        for join in joins {
            let sp::Join { relation, global, join_operator } = join;
            refuse!(0; global => "GLOBAL JOIN");
            let position = start_of_table(&relation);
            let right = self.table_factor(relation)?;
            let (kind, constraint) = self.join_operator(join_operator, position)?;
            left = TableRef::Join(Box::new(Join { kind, left, right, constraint }));
        }
        Ok(left)
    }

    fn join_operator(
        self,
        operator: sp::JoinOperator,
        position: u32,
    ) -> Result<(JoinKind, JoinConstraint), SqlError> {
        use sp::JoinOperator as Op;
        let (kind, constraint) = match operator {
            Op::Join(constraint) | Op::Inner(constraint) => (JoinKind::Inner, constraint),
            Op::Left(constraint) | Op::LeftOuter(constraint) => (JoinKind::Left, constraint),
            Op::Right(constraint) | Op::RightOuter(constraint) => (JoinKind::Right, constraint),
            Op::FullOuter(constraint) => (JoinKind::Full, constraint),
            Op::CrossJoin(constraint) => (JoinKind::Cross, constraint),
            Op::Semi(_)
            | Op::LeftSemi(_)
            | Op::RightSemi(_)
            | Op::Anti(_)
            | Op::LeftAnti(_)
            | Op::RightAnti(_)
            | Op::CrossApply
            | Op::OuterApply
            | Op::AsOf { .. }
            | Op::StraightJoin(_)
            | Op::ArrayJoin
            | Op::LeftArrayJoin
            | Op::InnerArrayJoin => return Err(unsupported("this kind of join", position)),
        };
        let constraint = match constraint {
            sp::JoinConstraint::On(condition) => JoinConstraint::On(self.expr(condition)?),
            sp::JoinConstraint::Using(columns) => JoinConstraint::Using(
                columns.iter().map(|column| self.single_name(column)).collect::<Result<_, _>>()?,
            ),
            sp::JoinConstraint::Natural => JoinConstraint::Natural,
            sp::JoinConstraint::None => JoinConstraint::None,
        };
        let bare = constraint == JoinConstraint::None;
        if bare != (kind == JoinKind::Cross) {
            // PostgreSQL requires a condition for every join except CROSS JOIN.
            let what = if bare { "a join without a condition" } else { "CROSS JOIN with one" };
            return Err(unsupported(what, position)
                .with(|fields| fields.state = shardforge_base::error::sqlstate::SYNTAX_ERROR));
        }
        Ok((kind, constraint))
    }

    fn table_factor(self, factor: sp::TableFactor) -> Result<TableRef, SqlError> {
        let position = start_of_table(&factor);
        match factor {
            sp::TableFactor::Table { .. } => self.table(factor),
            sp::TableFactor::Derived { lateral, subquery, alias, sample } => {
                refuse!(position; sample.is_some() => "TABLESAMPLE");
                let query = Box::new(self.query(*subquery)?);
                let alias = alias.map(|alias| self.alias(alias)).transpose()?;
                let position = self.find_before(position, "(");
                Ok(TableRef::Query { lateral, query, alias, position })
            }
            sp::TableFactor::Function { lateral, name, args, with_ordinality, alias } => {
                // A function can read the columns to its left even without LATERAL.
                let _ = lateral;
                self.function_table(self.object_name(&name)?, args, with_ordinality, alias)
            }
            sp::TableFactor::UNNEST {
                alias,
                array_exprs,
                with_offset,
                with_offset_alias,
                with_ordinality,
            } => {
                refuse!(position;
                    with_offset => "WITH OFFSET",
                    with_offset_alias.is_some() => "WITH OFFSET",
                );
                let name = Name::new("unnest", false, self.find_before(position, "unnest"));
                let args = array_exprs.into_iter().map(unnamed).collect();
                let name = ObjectName { parts: vec![name] };
                self.function_table(name, args, with_ordinality, alias)
            }
            sp::TableFactor::NestedJoin { table_with_joins, alias } => {
                refuse!(position; alias.is_some() => "an alias of a join");
                self.table_with_joins(*table_with_joins)
            }
            sp::TableFactor::TableFunction { .. }
            | sp::TableFactor::JsonTable { .. }
            | sp::TableFactor::OpenJsonTable { .. }
            | sp::TableFactor::Pivot { .. }
            | sp::TableFactor::Unpivot { .. }
            | sp::TableFactor::UnpivotExpr { .. }
            | sp::TableFactor::MatchRecognize { .. }
            | sp::TableFactor::XmlTable { .. }
            | sp::TableFactor::SemanticView { .. } => {
                Err(unsupported("this item of FROM", position))
            }
        }
    }

    fn table(self, factor: sp::TableFactor) -> Result<TableRef, SqlError> {
        let sp::TableFactor::Table {
            name,
            alias,
            args,
            with_hints,
            version,
            with_ordinality,
            partitions,
            json_path,
            sample,
            index_hints,
        } = factor
        else {
            return Err(unsupported("this item of FROM", 0));
        };
        if let [sp::ObjectNamePart::Identifier(ident)] = name.0.as_slice() {
            self.plain_name(ident)?;
        }
        let name = self.object_name(&name)?;
        let position = name.position();
        refuse!(position;
            !with_hints.is_empty() => "a table hint",
            version.is_some() => "AS OF",
            !partitions.is_empty() => "PARTITION",
            json_path.is_some() => "a JSON path",
            sample.is_some() && args.is_some() => "TABLESAMPLE of a function",
            !index_hints.is_empty() => "an index hint",
            with_ordinality && args.is_none() => "WITH ORDINALITY of a table",
        );
        match args {
            Some(sp::TableFunctionArgs { args, settings }) => {
                refuse!(position; settings.is_some() => "SETTINGS");
                self.function_table(name, args, with_ordinality, alias)
            }
            None => {
                let alias = alias.map(|alias| self.alias(alias)).transpose()?;
                match sample {
                    Some(
                        sp::TableSampleKind::AfterTableAlias(sample)
                        | sp::TableSampleKind::BeforeTableAlias(sample),
                    ) => self.sampled(name, alias, *sample),
                    None => Ok(TableRef::Table { only: self.has_only(&name), name, alias }),
                }
            }
        }
    }

    fn function_table(
        self,
        name: ObjectName,
        args: Vec<sp::FunctionArg>,
        ordinality: bool,
        alias: Option<sp::TableAlias>,
    ) -> Result<TableRef, SqlError> {
        let position = name.position();
        let args = self.args(args, position)?;
        let calls = if name.name().text == ROWS_FROM {
            let call = |arg: Expr| match arg.kind {
                ExprKind::Function(call) if !call.bare => Ok(call),
                _ => Err(unsupported("this item of ROWS FROM", arg.position)),
            };
            args.into_iter().map(call).collect::<Result<_, SqlError>>()?
        } else {
            vec![plain_call(name, args, false)]
        };
        let mut types = Vec::new();
        let alias = alias.map(|alias| self.typed_alias(alias, &mut types)).transpose()?;
        // The adapter has inserted this name before a list of columns without one.
        let alias = alias.map(|mut alias| {
            if alias.name.text == NO_ALIAS
                && let Some(call) = calls.first()
            {
                alias.name = call.name.name().clone();
            }
            alias
        });
        Ok(TableRef::Function(FunctionTable { calls, ordinality, alias, types }))
    }

    /// Converts an alias: `[AS] name [(columns)]`.
    pub(super) fn alias(self, alias: sp::TableAlias) -> Result<TableAlias, SqlError> {
        let mut types = Vec::new();
        let alias = self.typed_alias(alias, &mut types)?;
        let position = types.first().map_or(0, |ty| ty.position);
        refuse!(position; !types.is_empty() => "a column definition list here");
        Ok(alias)
    }

    /// Converts an alias. Appends the types of its columns to `types`.
    fn typed_alias(
        self,
        alias: sp::TableAlias,
        types: &mut Vec<TypeName>,
    ) -> Result<TableAlias, SqlError> {
        let sp::TableAlias { explicit: _, name, columns, at } = alias;
        let name = self.plain_name(&name)?;
        if let Some(at) = at {
            return Err(error_near(&at.value, start(at.span)));
        }
        let columns = columns
            .into_iter()
            .map(|column| {
                let sp::TableAliasColumnDef { name, data_type } = column;
                let name = self.name(&name)?;
                if let Some(ty) = data_type {
                    types.push(self.type_name(&ty, name.position)?);
                }
                Ok(name)
            })
            .collect::<Result<_, SqlError>>()?;
        Ok(TableAlias { name, columns })
    }
}

fn unnamed(expr: sp::Expr) -> sp::FunctionArg {
    sp::FunctionArg::Unnamed(sp::FunctionArgExpr::Expr(expr))
}

impl Lower<'_> {
    /// Converts TABLESAMPLE to a subquery that keeps each row with the given probability.
    fn sampled(
        self,
        name: ObjectName,
        alias: Option<TableAlias>,
        sample: sp::TableSample,
    ) -> Result<TableRef, SqlError> {
        let position = name.position();
        let sp::TableSample {
            name: Some(_),
            quantity: Some(sp::TableSampleQuantity { value, unit: None, .. }),
            seed: None,
            bucket: None,
            offset: None,
            ..
        } = sample
        else {
            return Err(unsupported("this kind of TABLESAMPLE", position));
        };
        let percent = self.expr(value)?;
        refuse!(position; !percent.column_references().is_empty() => "a column in TABLESAMPLE");
        let binary = |op: &str, left, right| Expr {
            kind: ExprKind::Binary {
                op: op.to_owned(),
                left: Box::new(left),
                right: Box::new(right),
            },
            position,
        };
        let hundred = Expr { kind: ExprKind::Literal(Literal::Number("100".to_owned())), position };
        let filter = binary(
            "<",
            binary("*", self.named_call("random", position, "from", Vec::new()), hundred),
            percent,
        );
        let alias =
            alias.unwrap_or_else(|| TableAlias { name: name.name().clone(), columns: Vec::new() });
        let mut query = Query::selecting(
            SelectItem::Star { table: None, position },
            vec![TableRef::Table { only: self.has_only(&name), name, alias: None }],
        );
        if let SetBody::Select(select) = &mut query.body {
            select.filter = Some(filter);
        }
        Ok(TableRef::Query { lateral: false, query: Box::new(query), alias: Some(alias), position })
    }
}

impl Lower<'_> {
    /// Whether the text has ONLY before a table's name.
    pub(super) fn has_only(self, name: &ObjectName) -> bool {
        let at = self.scan.index_at(name.position()).unwrap_or(0);
        (0..at)
            .rev()
            .map(|at| self.scan.raw(at))
            .find(|word| *word != "(")
            .is_some_and(|word| word.eq_ignore_ascii_case("only"))
    }
}
