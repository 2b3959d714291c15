//! Parses the declarations of cursors, OPEN, FETCH and MOVE.

use super::parser::CodeParser;
use super::program::SiteId;
use super::program::{AssignTarget, BoundCursor, CodeBlock, CodeQuery, CodeStep, FetchStep};
use crate::ast::Statement;
use crate::ast::{FetchDirection, Scroll, TypeReference};
use crate::error::syntax_error;
use crate::grammar::{self, ddl};
use crate::script::parse_type_name;
use shardforge_base::error::{SqlError, sqlstate};

impl CodeParser<'_, '_> {
    fn scroll(&mut self) -> Scroll {
        match self.eat("scroll") {
            true => Scroll::Yes,
            false if self.cursor.eat_all(&["no", "scroll"]) => Scroll::No,
            false => Scroll::Unspecified,
        }
    }

    fn mark_cursor(&mut self, site: SiteId) {
        if let Statement::Query(query) = &mut self.code.sites[site].statement {
            query.is_cursor = true;
        }
    }

    /// Parses the declaration of a bound cursor after its name. Only its query can name its arguments.
    pub(super) fn declare_cursor(
        &mut self,
        name: &str,
        label: &str,
    ) -> Result<Vec<CodeStep>, SqlError> {
        let scroll = self.scroll();
        let scope = self.scope;
        let mut steps = Vec::new();
        let mut arguments = Vec::new();
        self.expect("cursor")?;
        if self.cursor.peek_is_open() {
            for (argument_name, ty) in self
                .cursor
                .parens(|cursor| Ok((cursor.unreserved_name()?, ddl::type_reference(cursor)?)))?
            {
                let at = self.declare(&argument_name.text, name)?;
                arguments.push(at);
                steps.push(CodeStep::Declare(at, ty, None));
            }
        }
        if !self.eat("is") {
            self.expect("for")?;
        }
        let query = self.site_to(&[], grammar::statement)?;
        self.mark_cursor(query);
        self.scope = scope;
        let at = self.declare(name, label)?;
        self.code.variables[at].cursor = Some(BoundCursor { query, scroll, arguments });
        steps.push(CodeStep::Declare(
            at,
            TypeReference::Named(parse_type_name("refcursor")?),
            None,
        ));
        Ok(steps)
    }

    /// Parses the arguments of a bound cursor, and returns their assignments.
    pub(super) fn cursor_arguments(&mut self, cursor: usize) -> Result<Vec<CodeStep>, SqlError> {
        let cursor_variable = &self.code.variables[cursor];
        let wanted = cursor_variable
            .cursor
            .as_ref()
            .map(|bound_cursor| bound_cursor.arguments.clone())
            .unwrap_or_default();
        let shown = format!("cursor \"{}\"", cursor_variable.name);
        let position = self.cursor.position();

        // There must be a parenthesis exactly if the cursor has arguments.
        if self.eat("(") == wanted.is_empty() {
            let count = if wanted.is_empty() { " no" } else { "" };
            return Err(syntax_error(format!("{shown} has{count} arguments"), position));
        }
        let mut given = Vec::new();
        let mut steps = Vec::new();
        for mut variable in wanted.iter().copied() {
            let position = self.cursor.position();
            // An argument is positional, unless it is written as `name := value`.
            if self.cursor.scan.raw(self.cursor.index() + 1) == ":=" {
                let name = self.declared_name()?.text;
                self.cursor.skip(1);
                let found = wanted.iter().find(|at| self.code.variables[**at].name == name);
                variable = *found.ok_or_else(|| {
                    syntax_error(format!("{shown} has no argument named \"{name}\""), position)
                })?;
            }
            if given.contains(&variable) {
                let name = &self.code.variables[variable].name;
                let message =
                    format!("value for parameter \"{name}\" of {shown} specified more than once");
                return Err(syntax_error(message, position));
            }
            given.push(variable);
            let target = AssignTarget::whole(variable);
            steps.push(CodeStep::Assign(target, self.expression(&[",", ")"])?));
            // The token after the value shows whether the number of arguments is right.
            let (end, count) =
                if given.len() < wanted.len() { (",", "not enough") } else { (")", "too many") };
            if !self.eat(end) {
                return Err(syntax_error(
                    format!("{count} arguments for {shown}"),
                    self.cursor.position(),
                ));
            }
        }
        Ok(steps)
    }

    pub(super) fn open(&mut self) -> Result<CodeStep, SqlError> {
        let (cursor, _) = self.variable()?;
        let Some(bound) = self.code.variables[cursor].cursor.clone() else {
            let scroll = self.scroll();
            self.expect("for")?;
            let query = self.query()?;
            if let CodeQuery::Static(site) = query {
                self.mark_cursor(site);
            }
            return Ok(CodeStep::Open(cursor, query, scroll));
        };
        let mut steps = self.cursor_arguments(cursor)?;
        steps.push(CodeStep::Open(cursor, CodeQuery::Static(bound.query), bound.scroll));
        Ok(CodeStep::Block(CodeBlock { steps, ..CodeBlock::default() }))
    }

    pub(super) fn fetch(&mut self, is_move: bool) -> Result<CodeStep, SqlError> {
        use FetchDirection::{Absolute, Forward, Relative};
        // The last word before INTO or the semicolon is the cursor.
        let at_name = |this: &Self| {
            this.cursor.keyword_at(1) == "into"
                || matches!(this.cursor.scan.raw(this.cursor.index() + 1), ";" | ".")
        };
        let words = [
            ("next", Forward(1)),
            ("prior", Forward(-1)),
            ("first", Absolute(1)),
            ("last", Absolute(-1)),
            ("absolute", Absolute(1)),
            ("relative", Relative(1)),
            ("forward", Forward(1)),
            ("backward", Forward(-1)),
        ];

        // Parse the direction and its count. The default is NEXT.
        let position = self.cursor.position();
        let mut direction = Forward(1);
        let mut count = None;
        let takes_count = !self.is_at(&["next", "prior", "first", "last"]);
        if !at_name(self) {
            direction = self.cursor.choose(&words).unwrap_or(direction);
        }
        if takes_count && !at_name(self) && !self.is_at(&["from", "in"]) {
            match direction {
                Forward(_) if !is_move => {
                    let message = "FETCH statement cannot return multiple rows";
                    return Err(
                        SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(position)
                    );
                }
                Forward(sign) if self.eat("all") => direction = Forward(sign * i64::MAX),
                _ => count = Some(self.expression(&["from", "in"])?),
            }
        }
        let _ = self.eat("from") || self.eat("in");

        // Parse the cursor. Only FETCH has targets.
        let cursor = self.variable()?.0;
        let mut targets = Vec::new();
        if !is_move {
            self.expect("into")?;
            targets = self.list(Self::target)?;
        }
        Ok(CodeStep::Fetch(FetchStep { cursor, direction, count, targets }))
    }
}
