//! Parses blocks and declarations, and separates the embedded SQL.

use std::ops::Range;

use super::program::{
    AssignTarget, CodeBlock, CodeSite, CodeStep, CodeVariable, RoutineCode, SiteId, SiteSource,
    TargetStep,
};
use crate::ast::{Name, Statement};
use crate::cursor::{Cursor, Visible, parse_text};
use crate::error::{scan_error, syntax_error};
use crate::grammar::{ddl, query};
use crate::{NamePrecedence, script};
use shardforge_base::budget;
use shardforge_base::error::{SqlError, SqlState, sqlstate};

const VARIABLES_MAX: usize = 2_000;

/// The label of a block or a loop.
pub(super) struct Label {
    /// Empty if none is written.
    pub(super) name: String,
    /// Whether it belongs to a loop.
    pub(super) is_loop: bool,
}

pub(super) struct CodeParser<'a, 'p> {
    pub(super) cursor: Cursor<'a, 'p>,
    pub(super) code: RoutineCode,
    pub(super) scope: Option<usize>,
    /// The labels of the enclosing blocks and loops.
    pub(super) labels: Vec<Label>,
    /// The bytes at which the lines of the code end.
    line_ends: Vec<usize>,
}

fn with_parameters(routine: &str, parameters: &[&str]) -> RoutineCode {
    let variable = |(at, name): (usize, &&str)| CodeVariable {
        name: (*name).to_owned(),
        label: routine.to_owned(),
        outer: at.checked_sub(1),
        ..CodeVariable::default()
    };
    RoutineCode {
        variables: parameters.iter().enumerate().map(variable).collect(),
        ..RoutineCode::default()
    }
}

/// Parses the body of a routine in SQL.
pub fn parse_sql(text: &str, routine: &str, parameters: &[&str]) -> Result<RoutineCode, SqlError> {
    let statements = parse_text(text, script::statements)?;
    let mut code =
        sql_code(statements.into_iter().map(|parsed| parsed.statement), routine, parameters);
    let source = SiteSource { text: text.into(), ..SiteSource::default() };
    code.sites.iter_mut().for_each(|site| site.source = source.clone());
    Ok(code)
}

/// Parses a body of the form `RETURN value` or `BEGIN ATOMIC … END`.
pub fn parse_standard(
    text: &str,
    routine: &str,
    parameters: &[&str],
) -> Result<RoutineCode, SqlError> {
    Ok(sql_code(parse_text(text, ddl::standard_body)?, routine, parameters))
}

/// Returns the code that runs statements, and has the result of the last one.
pub fn sql_code(
    statements: impl IntoIterator<Item = Statement>,
    routine: &str,
    parameters: &[&str],
) -> RoutineCode {
    let scope = parameters.len().checked_sub(1);
    let sites: Vec<_> = statements
        .into_iter()
        .map(|statement| CodeSite { statement, scope, source: SiteSource::default() })
        .collect();
    let steps = (0..sites.len())
        .map(|at| if at + 1 < sites.len() { CodeStep::Perform(at) } else { CodeStep::Result(at) })
        .zip(1..)
        .flat_map(|(step, number)| [CodeStep::At(number, ""), step])
        .collect();
    RoutineCode {
        sites,
        steps,
        precedence: Some(NamePrecedence::Column),
        ..with_parameters(routine, parameters)
    }
}

/// Parses PL/pgSQL. The variable FOUND follows the parameters.
pub fn parse_plpgsql(
    text: &str,
    routine: &str,
    parameters: &[&str],
) -> Result<RoutineCode, SqlError> {
    parse_text(text, |cursor| parse_body(cursor, text, routine, parameters))
}

fn parse_body(
    cursor: &mut Cursor,
    text: &str,
    routine: &str,
    parameters: &[&str],
) -> Result<RoutineCode, SqlError> {
    let cursor = Cursor::new(cursor.dialect, cursor.parser);
    let code = with_parameters(routine, parameters);
    let line_ends = text.match_indices('\n').map(|(at, _)| at).collect();
    let mut parser = CodeParser {
        line_ends,
        cursor,
        code,
        scope: parameters.len().checked_sub(1),
        labels: Vec::new(),
    };

    // Each routine has the variable FOUND.
    parser.declare("found", routine)?;

    // Compiler options such as `#variable_conflict` precede the outer block.
    while parser.eat("#") {
        parser.cursor.refuse(&["OPTION"])?;
        if parser.eat("print_strict_params") {
            parser.code.prints_parameters =
                Some(parser.cursor.choose(&[("on", true), ("off", false)])?);
            continue;
        }
        parser.cursor.expect("variable_conflict")?;
        parser.code.precedence =
            Some(NamePrecedence::of_option(&parser.cursor.unreserved_name()?.text));
    }

    // The body is one block. An error without a position gets the line as its context.
    let label = parser.label()?;
    let block = parser.block(label).map_err(|error| match error.position {
        Some(_) => error,
        None => error.context(&format!(
            "compilation of PL/pgSQL function \"{routine}\" near line {}",
            parser.line()
        )),
    })?;
    parser.code.steps = vec![block];
    parser.eat(";");

    Ok(parser.code)
}

/// Returns the SQLSTATE for its code or the name of its condition.
pub fn condition_state(name: &str) -> Result<SqlState, SqlError> {
    let is_code = name.len() == 5
        && name.bytes().all(|byte| byte.is_ascii_digit() || byte.is_ascii_uppercase());
    let named = || {
        include_str!("conditions.txt")
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
    };
    let Some(code) = is_code.then_some(name).or_else(named) else {
        let message = format!("unrecognized exception condition \"{name}\"");
        return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message));
    };
    Ok(SqlState::new(code))
}

impl CodeParser<'_, '_> {
    /// Returns the line of the next token.
    fn line(&self) -> u32 {
        let byte = self
            .cursor
            .scan
            .places
            .get(self.cursor.index())
            .map_or(usize::MAX, |place| place.bytes.start);
        self.line_ends.partition_point(|end| *end < byte) as u32 + 1
    }

    /// Returns the text of some tokens. Spaces replace INTO and its targets.
    pub(super) fn source(&self, start: usize, Visible { end, gap }: Visible) -> SiteSource {
        let scan = self.cursor.scan;
        let text = match gap.0 < gap.1 {
            true => {
                let before = scan.text_of(start..gap.0);
                let after = scan.text_of(gap.1..end);
                let width = (scan.position(gap.1) - scan.position(start)) as usize;
                [before, &" ".repeat(width.saturating_sub(before.chars().count())), after].concat()
            }
            false => scan.text_of(start..end).to_owned(),
        };
        SiteSource::statement(text.trim_end(), scan.position(start).saturating_sub(1))
    }

    pub(super) fn is_at(&self, texts: &[&str]) -> bool {
        texts
            .iter()
            .any(|text| self.cursor.scan.raw(self.cursor.index()).eq_ignore_ascii_case(text))
    }

    pub(super) fn eat(&mut self, text: &str) -> bool {
        let is_there = self.is_at(&[text]);
        self.cursor.skip(usize::from(is_there));
        is_there
    }

    pub(super) fn expect(&mut self, text: &str) -> Result<(), SqlError> {
        if self.eat(text) { Ok(()) } else { Err(self.cursor.unexpected()) }
    }

    pub(super) fn expect_equals(&mut self) -> Result<(), SqlError> {
        if self.eat(":=") { Ok(()) } else { self.expect("=") }
    }

    pub(super) fn list<T>(
        &mut self,
        item: impl Fn(&mut Self) -> Result<T, SqlError>,
    ) -> Result<Vec<T>, SqlError> {
        let mut items = vec![item(self)?];
        while self.eat(",") {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Skips tokens up to a semicolon, or up to one of `ends` outside of brackets and CASE. Returns the skipped ones.
    pub(super) fn skip_to(&mut self, ends: &[&str]) -> Range<usize> {
        let start = self.cursor.index();
        let mut depth = 0usize;
        while !self.cursor.at_end() && !self.is_at(&[";"]) {
            let is_name = self.cursor.peek_word().is_some()
                && self.cursor.scan.raw(self.cursor.index().wrapping_sub(1)) == ".";
            if !is_name {
                if depth == 0 && self.is_at(ends) {
                    break;
                }
                depth = (depth + usize::from(self.is_at(&["(", "[", "case"])))
                    .saturating_sub(usize::from(self.is_at(&[")", "]", "end"])));
            }
            self.cursor.skip(1);
        }
        start..self.cursor.index()
    }

    /// Parses the SQL up to the token that [`Self::skip_to`] finds.
    pub(super) fn site_to(
        &mut self,
        ends: &[&str],
        parse: impl FnOnce(&mut Cursor) -> Result<Statement, SqlError>,
    ) -> Result<SiteId, SqlError> {
        let tokens = self.skip_to(ends);
        if tokens.is_empty() {
            return Err(scan_error(
                "missing expression",
                self.cursor.scan.raw(tokens.end),
                self.cursor.position(),
            ));
        }
        self.site(tokens.start, Visible::before(tokens.end), parse)
    }

    /// Parses the SQL that begins at token `start`.
    pub(super) fn site(
        &mut self,
        start: usize,
        part: Visible,
        parse: impl FnOnce(&mut Cursor) -> Result<Statement, SqlError>,
    ) -> Result<SiteId, SqlError> {
        self.cursor.seek(start);
        let statement = self.cursor.within(part, parse)?;
        let source = self.source(start, part);
        self.code.sites.push(CodeSite { statement, source, scope: self.scope });
        Ok(self.code.sites.len() - 1)
    }

    pub(super) fn expression(&mut self, ends: &[&str]) -> Result<SiteId, SqlError> {
        let start = self.cursor.index();
        let site = self.site_to(ends, |cursor| {
            query::without_select(cursor).map(Box::new).map(Statement::Query)
        })?;
        let is_query = (start..self.cursor.index())
            .any(|at| self.cursor.scan.raw(at).eq_ignore_ascii_case("select"));
        self.code.sites[site].source.kind = if is_query { "SQL expression" } else { "" };
        Ok(site)
    }

    /// Parses a word and an expression, if the word follows.
    pub(super) fn after(&mut self, word: &str, ends: &[&str]) -> Result<Option<SiteId>, SqlError> {
        self.eat(word).then(|| self.expression(ends)).transpose()
    }

    pub(super) fn declare(&mut self, name: &str, label: &str) -> Result<usize, SqlError> {
        let at = self.code.variables.len();
        if VARIABLES_MAX <= at {
            let message = format!("a routine can have at most {VARIABLES_MAX} variables");
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }
        self.code.variables.push(CodeVariable {
            name: name.to_owned(),
            label: label.to_owned(),
            outer: self.scope.replace(at),
            ..CodeVariable::default()
        });
        Ok(at)
    }

    /// Parses the name of a variable, with that of a field.
    pub(super) fn variable(&mut self) -> Result<(usize, Option<String>), SqlError> {
        let number = self
            .cursor
            .scan
            .raw(self.cursor.index())
            .strip_prefix('$')
            .and_then(|digits| digits.parse::<usize>().ok());
        if let Some(number) =
            number.filter(|number| (1..self.code.variables.len()).contains(number))
        {
            self.cursor.skip(1);
            return Ok((number - 1, None));
        }
        let start = self.cursor.index();
        let name = self.cursor.object_name()?;
        let found = self.code.variable(self.scope, &name.parts);
        let Some((variable, parts)) = found else {
            let message = format!("\"{name}\" is not a known variable");
            return Err(syntax_error(message, name.position()));
        };
        // The caller reads further fields.
        self.cursor.seek(self.cursor.index().min(start + 2 * parts + 1));
        Ok((variable, name.parts.get(parts).map(|field| field.text.clone())))
    }

    pub(super) fn target(&mut self) -> Result<AssignTarget, SqlError> {
        let position = self.cursor.position();
        let (variable, field) = self.variable()?;
        if let CodeVariable { is_constant: true, name, .. } = &self.code.variables[variable] {
            let message = format!("variable \"{name}\" is declared CONSTANT");
            return Err(SqlError::new(sqlstate::ERROR_IN_ASSIGNMENT, message).at(position));
        }
        let mut subscripts = Vec::new();
        while self.is_at(&["[", "."]) {
            if self.eat(".") {
                subscripts.push(TargetStep::Field(self.cursor.label()?.text));
                continue;
            }
            self.cursor.skip(1);
            subscripts.push(match (self.bound()?, self.eat(":")) {
                (low, true) => TargetStep::Slice([low, self.bound()?]),
                (index, false) => TargetStep::Index(index.ok_or_else(|| self.cursor.unexpected())?),
            });
            self.expect("]")?;
        }
        Ok(AssignTarget { variable, field, subscripts })
    }

    fn bound(&mut self) -> Result<Option<SiteId>, SqlError> {
        (!self.is_at(&["]", ":"])).then(|| self.expression(&["]", ":"])).transpose()
    }

    /// Parses the name in a declaration.
    pub(super) fn declared_name(&mut self) -> Result<Name, SqlError> {
        let name = self.cursor.unreserved_name()?;
        if self.code.variable(self.scope, std::slice::from_ref(&name)).is_some() {
            self.code.shadowing.push(name.clone());
        }
        Ok(name)
    }

    pub(super) fn label(&mut self) -> Result<String, SqlError> {
        if !self.eat("<<") {
            return Ok(String::new());
        }
        let name = self.cursor.unreserved_name()?;
        self.expect(">>").map(|()| name.text)
    }

    /// Parses statements up to the word that ends their list.
    pub(super) fn steps(&mut self) -> Result<Vec<CodeStep>, SqlError> {
        budget::step();
        let mut steps = Vec::new();
        while !self.is_at(&["end", "else", "elsif", "elseif", "when", "exception"]) {
            let scope = self.scope;
            if !self.eat("null") {
                let label = self.label()?;
                let line = self.line();
                let (what, step) = self.step(label)?;
                steps.extend([CodeStep::At(line, what), step]);
            }
            self.scope = scope;
            self.expect(";")?;
        }
        Ok(steps)
    }

    pub(super) fn block(&mut self, label: String) -> Result<CodeStep, SqlError> {
        let mut block = CodeBlock { label, ..CodeBlock::default() };

        // Parse the declarations. The word DECLARE may be repeated among them.
        if self.eat("declare") {
            while !self.is_at(&["begin"]) {
                if !self.eat("declare") {
                    block.declarations.push(CodeStep::At(
                        self.line(),
                        "during statement block local variable initialization",
                    ));
                    block.declarations.extend(self.declaration(&block.label)?);
                    self.expect(";")?;
                }
            }
        }
        self.expect("begin")?;
        self.labels.push(Label { name: block.label.clone(), is_loop: false });
        block.steps = self.steps()?;

        // The handlers have the variables SQLSTATE and SQLERRM. A condition of `None` means OTHERS.
        if self.eat("exception") {
            block.state = self.declare("sqlstate", "")?;
            self.declare("sqlerrm", "")?;
            while self.eat("when") {
                let mut conditions = Vec::new();
                while conditions.is_empty() || self.eat("or") {
                    conditions.push(if self.eat("others") {
                        None
                    } else {
                        Some(condition_state(&self.condition()?)?)
                    });
                }
                self.expect("then")?;
                block.handlers.push((conditions, self.steps()?));
            }
        }
        self.expect("end")?;
        self.end_label();
        Ok(CodeStep::Block(block))
    }

    pub(super) fn end_label(&mut self) {
        if let Some(Label { name: label, .. }) = self.labels.pop() {
            self.cursor.eat(&label);
        }
    }

    pub(super) fn condition(&mut self) -> Result<String, SqlError> {
        if self.eat("sqlstate") {
            self.cursor.string()
        } else {
            Ok(self.cursor.unreserved_name()?.text)
        }
    }

    fn declaration(&mut self, label: &str) -> Result<Vec<CodeStep>, SqlError> {
        let name = self.declared_name()?.text;
        if self.cursor.eat_all(&["alias", "for"]) {
            let (other, _) = self.variable()?;
            let at = self.declare(&name, label)?;
            self.code.variables[at].alias = Some(other);
            return Ok(Vec::new());
        }
        if self.is_at(&["cursor", "scroll", "no"]) {
            return self.declare_cursor(&name, label);
        }
        let is_constant = self.eat("constant");
        let ty = ddl::type_reference(&mut self.cursor)?;
        self.cursor.refuse(&["COLLATE"])?;
        let not_null = self.cursor.eat_all(&["not", "null"]);
        let value = (self.eat(":=") || self.eat("=") || self.eat("default"))
            .then(|| self.expression(&[]))
            .transpose()?;
        let at = self.declare(&name, label)?;
        (self.code.variables[at].is_constant, self.code.variables[at].not_null) =
            (is_constant, not_null);
        Ok(vec![CodeStep::Declare(at, ty, value)])
    }
}
