//! Parses the statements of PL/pgSQL.

use super::parser::CodeParser;
use super::program::{AssignTarget, CodeBlock, CodeQuery, CodeStep, LoopKind, RaiseStep, SiteId};
use crate::ast::{Expr, ExprKind, Name, Query, SelectItem, Statement};
use crate::cursor::{Cursor, Visible};
use crate::grammar;
use shardforge_base::error::{SqlError, sqlstate};

/// The variable for the operand of CASE.
const CASE_OPERAND: &str = "case operand";

impl CodeParser<'_, '_> {
    /// Parses a statement without its semicolon.
    pub(super) fn step(&mut self) -> Result<CodeStep, SqlError> {
        let label = self.label()?;
        if matches!(self.cursor.scan.raw(self.cursor.index() + 1), ":=" | "=" | "." | "[") {
            let target = self.target()?;
            self.expect_equals()?;
            return Ok(CodeStep::Assign(target, self.expression(&[])?));
        }
        if self.is_at(&["declare", "begin"]) {
            return self.block(label);
        }
        if self.is_at(&["loop", "while", "for", "foreach"]) {
            return self.repeat(label);
        }
        let word = self.cursor.peek_word().unwrap_or_default();
        self.cursor.skip(1);
        Ok(match word.as_str() {
            "if" => self.branch()?,
            "case" => self.case()?,
            "exit" | "continue" => self.leave(word == "continue")?,
            "return" if self.eat("query") => CodeStep::ReturnQuery(self.query()?),
            "return" if self.eat("next") => CodeStep::ReturnNext(self.optional_expression()?),
            "return" => CodeStep::Return(self.optional_expression()?),
            "raise" if self.is_at(&[";"]) => CodeStep::RaiseAgain,
            "raise" => self.raise()?,
            "assert" => CodeStep::Assert(self.expression(&[","])?, self.after(",", &[])?),
            "perform" => CodeStep::Perform(self.expression(&[])?),
            "execute" => self.execute()?,
            "get" => {
                let _ = self.eat("stacked") || self.eat("current");
                self.expect("diagnostics")?;
                CodeStep::Diagnostics(self.list(|this| {
                    let target = this.target()?;
                    this.expect_equals()?;
                    Ok((target, this.cursor.name()?.text))
                })?)
            }
            "open" => {
                let (cursor, _) = self.variable()?;
                self.cursor.refuse(&["SCROLL", "NO SCROLL"])?;
                match self.code.variables[cursor].query {
                    Some(query) => CodeStep::Open(cursor, CodeQuery::Static(query)),
                    None => CodeStep::Open(cursor, self.expect("for").and_then(|()| self.query())?),
                }
            }
            "fetch" => {
                if self.cursor.keyword_at(1) != "into" {
                    self.cursor.refuse(&[
                        "PRIOR", "FIRST", "LAST", "ABSOLUTE", "RELATIVE", "FORWARD", "BACKWARD",
                    ])?;
                    self.eat("next");
                    self.eat("from");
                }
                CodeStep::Fetch(self.variable()?.0, self.destination()?.0)
            }
            "close" => CodeStep::Close(self.variable()?.0),
            _ => {
                self.cursor.seek(self.cursor.index() - 1);
                self.sql()?
            }
        })
    }

    fn optional_expression(&mut self) -> Result<Option<SiteId>, SqlError> {
        (!self.is_at(&[";"])).then(|| self.expression(&[])).transpose()
    }

    /// Parses `INTO [STRICT] targets`, if it follows.
    fn destination(&mut self) -> Result<(Vec<AssignTarget>, bool), SqlError> {
        if !self.eat("into") {
            return Ok((Vec::new(), false));
        }
        let strict = self.eat("strict");
        Ok((self.list(Self::target)?, strict))
    }

    fn sql(&mut self) -> Result<CodeStep, SqlError> {
        let (start, scan) = (self.cursor.index(), self.cursor.scan);
        let names_table = |end: usize| {
            ["insert", "merge"]
                .iter()
                .any(|word| scan.raw(end.wrapping_sub(1)).eq_ignore_ascii_case(word))
        };
        while names_table(self.skip_to(&["into"]).end) && self.eat("into") {}
        let before = self.cursor.index();
        let (into, strict) = self.destination()?;
        let after = self.skip_to(&[]);
        let site = self.site(
            start,
            Visible { end: after.end, gap: (before, after.start) },
            grammar::statement,
        )?;
        Ok(CodeStep::Run { query: CodeQuery::Static(site), into, strict })
    }

    fn using(&mut self) -> Result<Vec<SiteId>, SqlError> {
        if self.eat("using") {
            self.list(|this| this.expression(&[",", "into", "loop"]))
        } else {
            Ok(Vec::new())
        }
    }

    fn execute(&mut self) -> Result<CodeStep, SqlError> {
        let (text, mut values) = (self.expression(&["into", "using"])?, self.using()?);
        let (into, strict) = self.destination()?;
        values.extend(self.using()?);
        Ok(CodeStep::Run { query: CodeQuery::Dynamic(text, values), into, strict })
    }

    fn query(&mut self) -> Result<CodeQuery, SqlError> {
        if let Some(text) = self.after("execute", &["using", "loop"])? {
            return Ok(CodeQuery::Dynamic(text, self.using()?));
        }
        self.site_to(&["loop"], grammar::statement).map(CodeQuery::Static)
    }

    fn branch(&mut self) -> Result<CodeStep, SqlError> {
        let mut branches = Vec::new();
        while branches.is_empty() || self.eat("elsif") || self.eat("elseif") {
            let condition = self.expression(&["then"])?;
            self.expect("then")?;
            branches.push((condition, self.steps()?));
        }
        let otherwise = if self.eat("else") { self.steps()? } else { Vec::new() };
        self.expect("end")?;
        self.expect("if")?;
        Ok(CodeStep::Branch(branches, Some(otherwise)))
    }

    /// The operand of CASE is evaluated once, into a variable that has no declared type.
    fn case(&mut self) -> Result<CodeStep, SqlError> {
        let (mut steps, mut branches, has_operand) =
            (Vec::new(), Vec::new(), !self.is_at(&["when"]));
        if has_operand {
            let (value, variable) = (self.expression(&["when"])?, self.declare(CASE_OPERAND, "")?);
            steps
                .push(CodeStep::Assign(AssignTarget { variable, field: None, index: None }, value));
        }
        while self.eat("when") {
            let condition = match has_operand {
                true => self.site_to(&["then"], comparison)?,
                false => self.expression(&["then"])?,
            };
            self.expect("then")?;
            branches.push((condition, self.steps()?));
        }
        steps.push(CodeStep::Branch(branches, self.eat("else").then(|| self.steps()).transpose()?));
        self.expect("end")?;
        self.expect("case")?;
        Ok(CodeStep::Block(CodeBlock { steps, ..CodeBlock::default() }))
    }

    fn leave(&mut self, continues: bool) -> Result<CodeStep, SqlError> {
        let label =
            if self.is_at(&[";", "when"]) { String::new() } else { self.cursor.name()?.text };
        let fits = |(name, is_loop): &(String, bool)| {
            if label.is_empty() { *is_loop } else { *name == label && (*is_loop || !continues) }
        };
        if !self.labels.iter().any(fits) {
            let message = "EXIT or CONTINUE is not within a matching loop or block";
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
        }
        Ok(CodeStep::Leave { continues, label, condition: self.after("when", &[])? })
    }

    fn repeat(&mut self, label: String) -> Result<CodeStep, SqlError> {
        let kind = if self.eat("for") {
            self.iteration(&label)?
        } else if self.eat("foreach") {
            let target = self.target()?;
            if self.is_at(&[",", "slice"]) {
                return Err(self.cursor.unsupported("FOREACH with SLICE or several variables"));
            }
            self.expect("in")?;
            self.expect("array")?;
            LoopKind::Elements(target, self.expression(&["loop"])?)
        } else {
            LoopKind::While(self.after("while", &["loop"])?)
        };
        self.expect("loop")?;
        self.labels.push((label.clone(), true));
        let steps = self.steps()?;
        self.expect("end")?;
        self.expect("loop")?;
        self.end_label();
        Ok(CodeStep::Loop(label, kind, steps))
    }

    /// Parses the rest of FOR, which runs over integers, a cursor or a query.
    fn iteration(&mut self, label: &str) -> Result<LoopKind, SqlError> {
        let start = self.cursor.index();
        let name = self.cursor.name()?.text;
        self.skip_to(&["in"]);
        self.expect("in")?;
        let reverse = self.eat("reverse");
        let tokens = self.skip_to(&["loop", ".."]);
        if self.is_at(&[".."]) {
            self.cursor.seek(tokens.start);
            let from = self.expression(&[".."])?;
            self.expect("..")?;
            let to = self.expression(&["loop", "by"])?;
            let by = self.after("by", &["loop"])?;
            return Ok(LoopKind::Count {
                variable: self.declare(&name, label)?,
                reverse,
                from,
                to,
                by,
            });
        }
        if tokens.len() == 1 {
            self.cursor.seek(tokens.start);
            let (cursor, _) = self.variable()?;
            let query =
                self.code.variables[cursor].query.ok_or_else(|| self.cursor.unexpected())?;
            return Ok(LoopKind::Rows(
                vec![AssignTarget {
                    variable: self.declare(&name, label)?,
                    field: None,
                    index: None,
                }],
                CodeQuery::Static(query),
            ));
        }
        self.cursor.seek(start);
        let targets = self.list(Self::target)?;
        self.expect("in")?;
        Ok(LoopKind::Rows(targets, self.query()?))
    }

    fn raise(&mut self) -> Result<CodeStep, SqlError> {
        let level = ["exception", "warning", "notice", "info", "log", "debug"]
            .into_iter()
            .find(|level| self.eat(level));
        let mut raise =
            RaiseStep { level: level.unwrap_or("exception").to_owned(), ..RaiseStep::default() };
        if let Ok(format) = self.cursor.string() {
            raise.format =
                format.replace("%%", "\0").split('%').map(|part| part.replace('\0', "%")).collect();
            while let Some(argument) = self.after(",", &[",", "using"])? {
                raise.arguments.push(argument);
            }
            if raise.arguments.len() + 1 != raise.format.len() {
                let count = if raise.arguments.len() < raise.format.len() { "few" } else { "many" };
                let message = format!("too {count} parameters specified for RAISE");
                return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
            }
        } else if !self.is_at(&["using"]) {
            raise.condition = Some(self.condition()?);
        }
        if self.eat("using") {
            raise.options = self.list(|this| {
                let name = this.cursor.option_value()?.to_ascii_lowercase();
                this.expect_equals()?;
                Ok((name, this.expression(&[","])?))
            })?;
        }
        Ok(CodeStep::Raise(raise))
    }
}

/// Parses the values after WHEN. Returns a query that compares them with the operand of CASE.
fn comparison(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    let (position, list) = (cursor.position(), cursor.list(Cursor::expr)?);
    let operand = Box::new(Expr::column(vec![Name::new(CASE_OPERAND, true, position)]));
    let expr = Expr { kind: ExprKind::InList { operand, list, negated: false }, position };
    Ok(Statement::Query(Box::new(Query::selecting(
        SelectItem::Expr { expr, alias: None },
        Vec::new(),
    ))))
}
