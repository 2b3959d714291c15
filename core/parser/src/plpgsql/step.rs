//! Parses the statements of PL/pgSQL.

use super::parser::{CodeParser, Label};
use super::program::{
    AssignTarget, CodeBlock, CodeQuery, CodeStep, LoopKind, RaiseStep, SiteId, SiteSource,
};
use super::program::{FetchStep, ReturnSite};
use crate::ast::FetchDirection;
use crate::ast::{Expr, ExprKind, Name, Query, SelectItem, Statement};
use crate::cursor::{Cursor, Visible};
use crate::error::syntax_error;
use crate::grammar;
use shardforge_base::error::{SqlError, sqlstate};

/// The variable for the operand of CASE.
const CASE_OPERAND: &str = "case operand";

impl CodeParser<'_, '_> {
    /// Parses a statement without its label and its semicolon. Returns it with its description in CONTEXT.
    pub(super) fn step(&mut self, label: String) -> Result<(&'static str, CodeStep), SqlError> {
        // An assignment is recognized by its second token, because its variable can have any name.
        if matches!(self.cursor.scan.raw(self.cursor.index() + 1), ":=" | "=" | "." | "[") {
            return Ok(("at assignment", self.assignment()?));
        }
        if self.is_at(&["declare", "begin"]) {
            return Ok(("at statement block", self.block(label)?));
        }
        if self.is_at(&["loop", "while", "for", "foreach"]) {
            return self.repeat(label);
        }
        let word = self.cursor.peek_word().unwrap_or_default();
        self.cursor.skip(1);
        Ok(match word.as_str() {
            "if" => ("at IF", self.branch()?),
            "case" => ("at CASE", self.case()?),
            "exit" => ("at EXIT", self.leave(false)?),
            "continue" => ("at CONTINUE", self.leave(true)?),
            "return" if self.eat("query") => {
                ("at RETURN QUERY", CodeStep::ReturnQuery(self.query()?))
            }
            "return" if self.eat("next") => {
                ("at RETURN NEXT", CodeStep::ReturnNext(self.returned(true)?))
            }
            "return" => ("at RETURN", CodeStep::Return(self.returned(false)?)),
            "raise" if self.is_at(&[";"]) => ("at RAISE", CodeStep::RaiseAgain),
            "raise" => ("at RAISE", self.raise()?),
            "assert" => {
                ("at ASSERT", CodeStep::Assert(self.expression(&[","])?, self.after(",", &[])?))
            }
            "perform" => {
                // `PERFORM x` runs as `SELECT x`. The offset moves back by the length of the prefix.
                let site = self.expression(&[])?;
                let source = &mut self.code.sites[site].source;
                *source = SiteSource::statement(
                    &format!("SELECT {}", source.text),
                    source.offset.saturating_sub(7),
                );
                ("at PERFORM", CodeStep::Perform(site))
            }
            "execute" => ("at EXECUTE", self.execute()?),
            "get" if self.eat("stacked") => ("at GET STACKED DIAGNOSTICS", self.diagnostics()?),
            "get" => ("at GET DIAGNOSTICS", self.diagnostics()?),
            "open" => ("at OPEN", self.open()?),
            "fetch" => ("at FETCH", self.fetch(false)?),
            "move" => ("at MOVE", self.fetch(true)?),
            "close" => ("at CLOSE", CodeStep::Close(self.variable()?.0)),
            "commit" | "rollback" if self.is_at(&[";", "and"]) => {
                let chain = !self.cursor.eat_all(&["and", "no", "chain"])
                    && self.cursor.eat_all(&["and", "chain"]);
                let commits = word == "commit";
                (
                    if commits { "at COMMIT" } else { "at ROLLBACK" },
                    CodeStep::EndTransaction { commits, chain },
                )
            }
            _ => {
                // Any other statement is SQL.
                self.cursor.seek(self.cursor.index() - 1);
                (if word == "call" { "at CALL" } else { "at SQL statement" }, self.sql()?)
            }
        })
    }

    fn assignment(&mut self) -> Result<CodeStep, SqlError> {
        let start = self.cursor.index();
        let target = self.target()?;
        self.expect_equals()?;
        let site = self.expression(&[])?;
        let kind =
            if self.code.sites[site].source.kind.is_empty() { "" } else { "PL/pgSQL assignment" };
        self.code.sites[site].source =
            SiteSource { kind, ..self.source(start, Visible::before(self.cursor.index())) };
        Ok(CodeStep::Assign(target, site))
    }

    fn diagnostics(&mut self) -> Result<CodeStep, SqlError> {
        self.eat("current");
        self.expect("diagnostics")?;
        Ok(CodeStep::Diagnostics(self.list(|this| {
            let target = this.target()?;
            this.expect_equals()?;
            Ok((target, this.cursor.unreserved_name()?.text))
        })?))
    }

    /// Parses the value of RETURN or RETURN NEXT, if there is one.
    fn returned(&mut self, is_next: bool) -> Result<Option<SiteId>, SqlError> {
        let has_value = !self.is_at(&[";"]);
        self.code.returns.push(ReturnSite { is_next, has_value, position: self.cursor.position() });
        has_value.then(|| self.expression(&[])).transpose()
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
        let start = self.cursor.index();
        let scan = self.cursor.scan;
        if self.cursor.at_word("create") {
            let end = crate::script::statement_end(&self.cursor);
            self.cursor.skip(end - start);
            let site = self.site(start, Visible::before(end), grammar::statement)?;
            return Ok(CodeStep::Run {
                query: CodeQuery::Static(site),
                into: Vec::new(),
                strict: false,
            });
        }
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
        let text = self.expression(&["into", "using"])?;
        let mut values = self.using()?;
        let (into, strict) = self.destination()?;
        values.extend(self.using()?);
        Ok(CodeStep::Run { query: CodeQuery::Dynamic(text, values), into, strict })
    }

    pub(super) fn query(&mut self) -> Result<CodeQuery, SqlError> {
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
        let mut steps = Vec::new();
        let mut branches = Vec::new();
        let has_operand = !self.is_at(&["when"]);
        if has_operand {
            let value = self.expression(&["when"])?;
            let variable = self.declare(CASE_OPERAND, "")?;
            steps.push(CodeStep::Assign(AssignTarget::whole(variable), value));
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
        let label = if self.is_at(&[";", "when"]) {
            String::new()
        } else {
            self.cursor.unreserved_name()?.text
        };
        let fits = |Label { name, is_loop }: &Label| {
            if label.is_empty() { *is_loop } else { *name == label && (*is_loop || !continues) }
        };
        if !self.labels.iter().any(fits) {
            let message = "EXIT or CONTINUE is not within a matching loop or block";
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
        }
        Ok(CodeStep::Leave { continues, label, condition: self.after("when", &[])? })
    }

    fn repeat(&mut self, label: String) -> Result<(&'static str, CodeStep), SqlError> {
        let mut steps = Vec::new();

        // Parse the head of the loop. A plain LOOP is a WHILE without a condition.
        let kind = if self.eat("for") {
            self.iteration(&label, &mut steps)?
        } else if self.eat("foreach") {
            let targets = self.list(Self::target)?;
            let slice = if self.eat("slice") { self.cursor.integer()? } else { 0 };
            let slice = usize::try_from(slice).map_err(|_| self.cursor.unexpected())?;
            self.expect("in")?;
            self.expect("array")?;
            LoopKind::Elements(targets, slice, self.expression(&["loop"])?)
        } else {
            LoopKind::While(self.after("while", &["loop"])?)
        };
        let what = match &kind {
            LoopKind::While(_) => "at WHILE",
            LoopKind::Count { .. } => "at FOR with integer loop variable",
            LoopKind::Rows(_, CodeQuery::Static(_)) => "at FOR over SELECT rows",
            LoopKind::Cursor(..) => "at FOR over cursor",
            LoopKind::Rows(..) => "at FOR over EXECUTE statement",
            LoopKind::Elements(..) => "at FOREACH over array",
        };

        // Parse the body. The label is visible to EXIT and CONTINUE in it.
        self.expect("loop")?;
        self.labels.push(Label { name: label.clone(), is_loop: true });
        let step = CodeStep::Loop(label, kind, self.steps()?);
        self.expect("end")?;
        self.expect("loop")?;
        self.end_label();

        // A loop over a cursor with arguments becomes a block that assigns them first.
        if steps.is_empty() {
            return Ok((what, step));
        }
        steps.push(step);
        Ok(("at FOR over cursor", CodeStep::Block(CodeBlock { steps, ..CodeBlock::default() })))
    }

    /// Parses the rest of FOR, which runs over integers, a cursor or a query.
    /// The assignments of the arguments of a cursor are added to `before`.
    fn iteration(&mut self, label: &str, before: &mut Vec<CodeStep>) -> Result<LoopKind, SqlError> {
        let start = self.cursor.index();
        let name = self.cursor.unreserved_name()?.text;
        self.skip_to(&["in"]);
        self.expect("in")?;
        let reverse = self.eat("reverse");

        // Look ahead: `..` before LOOP means a range of integers.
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

        // Otherwise the loop runs over a bound cursor, if the next name is one.
        self.cursor.seek(tokens.start);
        let bound = self
            .variable()
            .ok()
            .and_then(|(at, _)| Some((at, self.code.variables[at].cursor.as_ref()?.query)));
        if bound.is_none() && tokens.len() == 1 {
            return Err(syntax_error(
                "cursor FOR loop must use a bound cursor variable",
                self.cursor.scan.position(tokens.start),
            ));
        }
        if let Some((cursor, query)) = bound {
            *before = self.cursor_arguments(cursor)?;
            let targets = vec![AssignTarget::whole(self.declare(&name, label)?)];
            let direction = FetchDirection::Forward(1);
            return Ok(LoopKind::Cursor(
                query,
                FetchStep { cursor, direction, count: None, targets },
            ));
        }

        // Otherwise it runs over a query. Parse the part before IN again, now as a list of targets.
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
    let position = cursor.position();
    let list = cursor.list(Cursor::expr)?;
    let operand = Box::new(Expr::column(vec![Name::new(CASE_OPERAND, true, position)]));
    let expr = Expr { kind: ExprKind::InList { operand, list, negated: false }, position };
    Ok(Statement::Query(Box::new(Query::selecting(
        SelectItem::Expr { expr, alias: None },
        Vec::new(),
    ))))
}
