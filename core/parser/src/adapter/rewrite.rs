//! Rewrites tokens that sqlparser does not support:
//!
//! * `TABLE name` becomes `SELECT * FROM name`. sqlparser's own tree for it has no positions.
//! * `ONLY name` becomes `name`.
//! * `FOR NO KEY UPDATE`, `FOR KEY SHARE` and lists of locked tables (see `locking`).
//! * `ROWS FROM (f(), g())` becomes the call of a function whose arguments are the calls.
//! * `f() AS (a integer)` gets a name: `f() AS name(a integer)`.
//! * `EXCLUDE TIES` and the other exclusions at the end of a window are removed. `window` reads them from the text.
//! * A SELECT list before `ON CONFLICT` gets `WHERE TRUE`. sqlparser would take `ON` for the name of a column.
//! * An offset of a frame that begins with a string gets parentheses. sqlparser would take the string for an interval.
//! * `ISNULL` becomes `IS NULL`.
//! * `LIKE ALL` becomes `~~ ALL`.
//! * `OVERRIDING … VALUE` in INSERT is removed. The caller finds it with [`overriding`].
//! * `inet '10.0.0.1'`, with a type that sqlparser does not have, becomes `CAST('10.0.0.1' AS inet)`.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::locking;
use super::only::{TablePlaces, keyword, name_end, only};
use crate::ast::Overriding;
use crate::lexer::is_isnull;
use shardforge_base::budget;

/// Number of tokens of `OVERRIDING SYSTEM VALUE`.
const OVERRIDING_TOKENS: usize = 3;

/// Returns the kind of the clause `OVERRIDING … VALUE` that begins at `at`. It can only stand before the rows of an
/// INSERT.
pub(super) fn overriding(tokens: &[TokenWithSpan], at: usize) -> Option<Overriding> {
    let is = |at: usize, word: &str| match tokens.get(at).map(|token| &token.token) {
        Some(Token::Word(found)) => {
            found.quote_style.is_none() && found.value.eq_ignore_ascii_case(word)
        }
        _ => false, // another token, or none
    };
    if !is(at, "overriding") || !is(at + 2, "value") || !is(0, "insert") {
        return None;
    }
    let rows = ["values", "select", "with", "table"];
    let follows = tokens.get(at + 3).is_some_and(|token| token.token == Token::LParen)
        || rows.iter().any(|word| is(at + 3, word));
    match (follows, is(at + 1, "system"), is(at + 1, "user")) {
        (true, true, _) => Some(Overriding::System),
        (true, _, true) => Some(Overriding::User),
        _ => None, // a syntax error
    }
}

/// Returns the number of tokens of a frame's offset that is a string, possibly with a cast. `last` is the word before it.
fn quoted_offset(last: Option<Keyword>, tokens: &[TokenWithSpan]) -> Option<usize> {
    use Keyword::{AND, BETWEEN, FOLLOWING, GROUPS, PRECEDING, RANGE, ROWS};
    if !matches!(
        (last?, &tokens[0].token),
        (ROWS | RANGE | GROUPS | BETWEEN | AND, Token::SingleQuotedString(_))
    ) {
        return None;
    }
    // The longest type has two words: `double precision`.
    let count = tokens
        .iter()
        .take(5)
        .position(|token| matches!(keyword(token), Some(PRECEDING | FOLLOWING)))?;
    let is_word = |token: &TokenWithSpan| matches!(token.token, Token::Word(_));
    (count == 1 || tokens[1].token == Token::DoubleColon && tokens[2..count].iter().all(is_word))
        .then_some(count)
}

/// The name of the function that replaces `ROWS FROM`. Users cannot write it.
pub(super) const ROWS_FROM: &str = "\0rows from";
/// The name before a list of columns that has none. Users cannot write it.
pub(super) const NO_ALIAS: &str = "\0no alias";
/// The name of the field that replaces the star in `(value).*`, and in `name.*` before an operator.
pub(super) const ALL_FIELDS: &str = "\0all fields";

/// The rewritten tokens of a statement.
pub(super) struct Rewritten {
    /// The tokens for sqlparser. A replacement has the position of the original token.
    pub(super) tokens: Vec<TokenWithSpan>,
    /// For each token, the number of original tokens up to and including it.
    ends: Vec<usize>,
}

impl Rewritten {
    /// Rewrites tokens. An error is the index of a token that cannot follow `TABLE` or `ONLY`.
    pub(super) fn new(tokens: &[TokenWithSpan]) -> Result<Self, usize> {
        let (len, mut places) = (tokens.len(), TablePlaces::new());
        let mut out = Self { tokens: Vec::with_capacity(len), ends: Vec::with_capacity(len) };
        let (mut at, mut last, mut operands) = (0, None, Vec::new());
        while let Some(token) = tokens.get(at) {
            let word = keyword(token);
            out.end_select_list(tokens, at);
            if let Some(end) = first_operand(tokens, at) {
                operands.push(end);
                out.push_select(token, at);
            } else if operands.pop_if(|end| *end == at).is_some() {
                out.push(named("operand", token), at);
            }
            if word == Some(Keyword::TABLE) && begins_a_query(&tokens[..at]) {
                check_query(&tokens[at + 1..]).map_err(|wrong| at + 1 + wrong)?;
                out.push_select(token, at + 1).iter().for_each(|long| places.pass(long, None));
                at += 1;
            } else if selects_fields(tokens, at) {
                out.push(named(ALL_FIELDS, token), at + 1);
                at += 1;
            } else if overriding(tokens, at).is_some() {
                at += OVERRIDING_TOKENS;
            } else if let Some((clause, count)) = replaced_clause(tokens, at) {
                for token in clause {
                    places.pass(&token, None);
                    out.push(token, at + count);
                }
                at += count;
            } else if let Some((name, text)) = typed_string(tokens, at) {
                out.push_cast(name, text, at + 2);
                at += 2;
            } else if let Some(count) = quoted_offset(last, &tokens[at..]) {
                out.push_enclosed(&tokens[at..at + count], at);
                at += count;
            } else if let Some((operator, count)) =
                like_all(&tokens[at..]).or_else(|| quantified_operator(&tokens[at..]))
            {
                out.push(TokenWithSpan::new(operator, token.span), at + count);
                at += count;
            } else if let Some(count) = exclusion(&tokens[at..])
                .or_else(|| conflict_keys(tokens, at))
                .or_else(|| assigned_subscripts(tokens, at).filter(|_| places.assigns()))
            {
                at += count;
            } else if places.next() && begins_rows_from(&tokens[at..]) {
                let name = named(ROWS_FROM, token);
                places.pass(&name, None);
                out.push(name, at + 2);
                at += 2;
            } else if word == Some(Keyword::AS) && begins_columns(&tokens[..at], &tokens[at..]) {
                out.push(token.clone(), at + 1);
                out.push(named(NO_ALIAS, token), at + 1);
                at += 1;
            } else if places.next()
                && let Some((name, end)) = only(&tokens[at..]).map_err(|wrong| at + wrong)?
            {
                for part in &tokens[at + name.start..at + name.end] {
                    places.pass(part, None);
                    out.push(part.clone(), at + end);
                }
                at += end;
            } else {
                places.pass(token, last);
                out.push(token.clone(), at + 1);
                at += 1;
            }
            last = word;
        }
        Ok(out)
    }

    /// Appends a token. `end` is the number of original tokens up to and including it.
    fn push(&mut self, token: TokenWithSpan, end: usize) {
        self.tokens.push(token);
        self.ends.push(end);
    }

    /// Appends and returns `SELECT * FROM`.
    fn push_select(&mut self, at: &TokenWithSpan, end: usize) -> [TokenWithSpan; 3] {
        let all = [Token::make_keyword("SELECT"), Token::Mul, Token::make_keyword("FROM")]
            .map(|token| TokenWithSpan::new(token, at.span));
        all.iter().for_each(|token| self.push(token.clone(), end));
        all
    }

    /// Appends tokens in parentheses. `start` is the number of original tokens before them.
    fn push_enclosed(&mut self, tokens: &[TokenWithSpan], start: usize) {
        let [first, last] = [0, tokens.len() - 1].map(|at| tokens[at].span);
        self.push(TokenWithSpan::new(Token::LParen, first), start);
        (start + 1..).zip(tokens).for_each(|(end, token)| self.push(token.clone(), end));
        self.push(TokenWithSpan::new(Token::RParen, last), start + tokens.len());
    }

    fn push_cast(&mut self, name: &TokenWithSpan, text: &TokenWithSpan, end: usize) {
        let word = |word: &str| TokenWithSpan::new(Token::make_keyword(word), name.span);
        let bracket = |token: Token| TokenWithSpan::new(token, name.span);
        let cast = [word("CAST"), bracket(Token::LParen), text.clone(), word("AS"), name.clone()];
        for token in cast.into_iter().chain([bracket(Token::RParen)]) {
            self.push(token, end);
        }
    }

    /// Returns the number of original tokens for the first `count` rewritten tokens.
    pub(super) fn before(&self, count: usize) -> usize {
        match count.checked_sub(1) {
            Some(last) => self.ends.get(last).or(self.ends.last()).copied().unwrap_or(0),
            None => 0,
        }
    }

    fn end_select_list(&mut self, tokens: &[TokenWithSpan], at: usize) {
        use Keyword::{
            CONFLICT, FETCH, FOR, FROM, GROUP, HAVING, LIMIT, OFFSET, ON, ORDER, SELECT, VALUES,
            WHERE,
        };
        if keyword(&tokens[at]) != Some(ON)
            || tokens.get(at + 1).and_then(keyword) != Some(CONFLICT)
        {
            return;
        }
        let mut depth = 0;
        let outside = tokens[..at].iter().rev().filter(|token| {
            budget::step();
            depth +=
                i32::from(token.token == Token::RParen) - i32::from(token.token == Token::LParen);
            depth <= 0
        });
        let clause = outside.filter_map(keyword).find(|word| {
            matches!(
                word,
                SELECT
                    | FROM
                    | WHERE
                    | GROUP
                    | HAVING
                    | ORDER
                    | LIMIT
                    | OFFSET
                    | FETCH
                    | FOR
                    | VALUES
                    | ON
                    | Keyword::INSERT
                    | Keyword::UNION
                    | Keyword::EXCEPT
                    | Keyword::INTERSECT
            )
        });
        if clause == Some(SELECT) {
            for word in ["WHERE", "TRUE"] {
                self.push(TokenWithSpan::new(Token::make_keyword(word), tokens[at].span), at);
            }
        }
    }
}

/// Returns the tokens that replace a locking clause or ISNULL at `at`, and the number of tokens that they replace.
fn replaced_clause(tokens: &[TokenWithSpan], at: usize) -> Option<(Vec<TokenWithSpan>, usize)> {
    // ISNULL can only be a name after a dot or AS, or as that of a function.
    let is_label =
        |last: &TokenWithSpan| last.token == Token::Period || keyword(last) == Some(Keyword::AS);
    if matches!(&tokens[at].token, Token::Word(word) if is_isnull(word))
        && !tokens[..at].last().is_none_or(is_label)
        && tokens.get(at + 1).is_none_or(|next| next.token != Token::LParen)
    {
        let test = ["IS", "NULL"]
            .map(|word| TokenWithSpan::new(Token::make_keyword(word), tokens[at].span));
        return Some((test.into(), 1));
    }
    locking::rewritten(&tokens[at..])
}

/// Returns a quoted name at the position of another token.
fn named(name: &str, at: &TokenWithSpan) -> TokenWithSpan {
    TokenWithSpan::new(Token::make_word(name, Some('"')), at.span)
}

/// Returns the operator for `[NOT] LIKE | ILIKE` before `ALL`, and the number of tokens that it replaces.
fn like_all(tokens: &[TokenWithSpan]) -> Option<(Token, usize)> {
    let word = |at: usize| tokens.get(at).and_then(keyword);
    let negated = word(0) == Some(Keyword::NOT);
    let at = usize::from(negated);
    if word(at + 1) != Some(Keyword::ALL) {
        return None;
    }
    let operator = match (word(at)?, negated) {
        (Keyword::LIKE, false) => Token::DoubleTilde,
        (Keyword::LIKE, true) => Token::ExclamationMarkDoubleTilde,
        (Keyword::ILIKE, false) => Token::DoubleTildeAsterisk,
        (Keyword::ILIKE, true) => Token::ExclamationMarkDoubleTildeAsterisk,
        _ => return None, // no pattern match
    };
    Some((operator, at + 1))
}

/// Returns the number of tokens in `EXCLUDE …` if tokens begin with it and a bracket follows.
fn exclusion(tokens: &[TokenWithSpan]) -> Option<usize> {
    let is = |at: usize, word: &str| {
        matches!(tokens.get(at).map(|token| &token.token), Some(Token::Word(found))
            if found.quote_style.is_none() && found.value.eq_ignore_ascii_case(word))
    };
    if !is(0, "exclude") {
        return None;
    }
    let count = match () {
        () if is(1, "group") || is(1, "ties") => 2,
        () if is(1, "current") && is(2, "row") || is(1, "no") && is(2, "others") => 3,
        () => return None,
    };
    tokens.get(count).filter(|next| next.token == Token::RParen).map(|_| count)
}

/// Whether tokens begin with `ROWS FROM (`.
fn begins_rows_from(tokens: &[TokenWithSpan]) -> bool {
    let [rows, from, bracket, ..] = tokens else { return false };
    keyword(rows) == Some(Keyword::ROWS)
        && keyword(from) == Some(Keyword::FROM)
        && bracket.token == Token::LParen
}

/// Whether tokens after a function call begin with `AS (name type`. After a name of WITH, a query follows the
/// bracket instead.
fn begins_columns(before: &[TokenWithSpan], tokens: &[TokenWithSpan]) -> bool {
    let [_, bracket, name, ty, ..] = tokens else { return false };
    let is_query = matches!(
        keyword(name),
        Some(
            Keyword::SELECT
                | Keyword::WITH
                | Keyword::VALUES
                | Keyword::TABLE
                | Keyword::INSERT
                | Keyword::UPDATE
                | Keyword::DELETE
                | Keyword::MERGE
        )
    );
    let is_word = |token: &TokenWithSpan| matches!(token.token, Token::Word(_));
    before.last().is_some_and(|last| last.token == Token::RParen)
        && bracket.token == Token::LParen
        && !is_query
        && is_word(name)
        && is_word(ty)
}

/// Returns the type name at `at` and the string after it. Returns `None` if there is no such pair or if no
/// value can begin here.
fn typed_string(tokens: &[TokenWithSpan], at: usize) -> Option<(&TokenWithSpan, &TokenWithSpan)> {
    let [name, text] = tokens.get(at..at + 2)? else { return None };
    let is_name = matches!(&name.token, Token::Word(word) if word.keyword == Keyword::NoKeyword);
    let is_string = matches!(text.token, Token::SingleQuotedString(_));
    if !is_name || !is_string {
        return None;
    }
    let begins_a_value = match &tokens.get(at.checked_sub(1)?)?.token {
        Token::Word(word) => matches!(
            word.keyword,
            Keyword::SELECT
                | Keyword::DISTINCT
                | Keyword::ALL
                | Keyword::WHERE
                | Keyword::HAVING
                | Keyword::ON
                | Keyword::AND
                | Keyword::OR
                | Keyword::NOT
                | Keyword::BETWEEN
                | Keyword::CASE
                | Keyword::WHEN
                | Keyword::THEN
                | Keyword::ELSE
                | Keyword::RETURNING
        ),
        Token::Period
        | Token::RParen
        | Token::RBracket
        | Token::Number(..)
        | Token::SingleQuotedString(_)
        | Token::Placeholder(_) => false,
        _ => true, // after a bracket, comma or operator
    };
    begins_a_value.then_some((name, text))
}

/// Whether a query can begin after these tokens.
fn begins_a_query(before: &[TokenWithSpan]) -> bool {
    let Some(last) = before.last() else { return true };
    match &last.token {
        Token::LParen | Token::RParen => true,
        Token::Word(_) => {
            let follows = [
                Keyword::UNION,
                Keyword::INTERSECT,
                Keyword::EXCEPT,
                Keyword::ALL,
                Keyword::DISTINCT,
            ];
            keyword(last).is_some_and(|word| follows.contains(&word)) || ends_a_target(before)
        }
        _ => false,
    }
}

/// Whether these tokens end with `INTO name [AS name]`. After any other name, TABLE is a name as well.
fn ends_a_target(tokens: &[TokenWithSpan]) -> bool {
    let rest = before_name(tokens);
    let rest = match rest {
        [rest @ .., last] if keyword(last) == Some(Keyword::AS) => before_name(rest),
        _ => rest,
    };
    rest.last().and_then(keyword) == Some(Keyword::INTO)
}

/// Returns the tokens without the name at their end.
fn before_name(mut tokens: &[TokenWithSpan]) -> &[TokenWithSpan] {
    while let [rest @ .., last] = tokens
        && matches!(last.token, Token::Word(_))
    {
        match rest {
            [shorter @ .., dot] if dot.token == Token::Period => tokens = shorter,
            _ => return rest,
        }
    }
    tokens
}

/// Checks that the tokens after TABLE are a table name and the end of the query or one of its clauses. An
/// error is the index of the first token that is not.
fn check_query(after: &[TokenWithSpan]) -> Result<(), usize> {
    let at = match only(after)? {
        Some((_, end)) => end,
        None => name_end(after, 0)?,
    };
    let Some(next) = after.get(at) else { return Ok(()) };
    let ends = next.token == Token::RParen
        || matches!(
            keyword(next),
            Some(
                Keyword::ORDER
                    | Keyword::LIMIT
                    | Keyword::OFFSET
                    | Keyword::FETCH
                    | Keyword::FOR
                    | Keyword::UNION
                    | Keyword::INTERSECT
                    | Keyword::EXCEPT
                    | Keyword::ON
                    | Keyword::RETURNING
            )
        );
    if ends { Ok(()) } else { Err(at) }
}

/// Returns the number of tokens up to DO, if the keys of ON CONFLICT begin at a token.
pub(super) fn conflict_keys(tokens: &[TokenWithSpan], at: usize) -> Option<usize> {
    let [on, conflict, open] = tokens.get(at.checked_sub(2)?..=at)? else { return None };
    if open.token != Token::LParen
        || keyword(on) != Some(Keyword::ON)
        || keyword(conflict) != Some(Keyword::CONFLICT)
    {
        return None;
    }
    let rest = tokens[at..].iter();
    rest.inspect(|_| budget::step()).position(|token| keyword(token) == Some(Keyword::DO))
}

fn selects_fields(tokens: &[TokenWithSpan], at: usize) -> bool {
    let [.., value, dot, star] = &tokens[..=at] else { return false };
    let is_operator = |next: &TokenWithSpan| {
        keyword(next) == Some(Keyword::IS)
            || matches!(next.token, Token::Eq | Token::Neq | Token::DoubleColon)
    };
    star.token == Token::Mul
        && dot.token == Token::Period
        && (matches!(value.token, Token::RParen | Token::Placeholder(_))
            || tokens.get(at + 1).is_some_and(is_operator))
}

/// The number of tokens of the subscripts at `at` in `SET a[1] = …`. They are removed, and `assign` reads them from the text.
pub(super) fn assigned_subscripts(tokens: &[TokenWithSpan], at: usize) -> Option<usize> {
    let [before, _, open] = tokens.get(at.checked_sub(2)?..=at)? else { return None };
    if open.token != Token::LBracket
        || before.token != Token::Comma && keyword(before) != Some(Keyword::SET)
    {
        return None;
    }
    let mut depth = 0;
    tokens[at..].iter().position(|token| {
        match token.token {
            Token::LBracket => depth += 1,
            Token::RBracket => depth -= 1,
            _ => return depth == 0,
        }
        false
    })
}

/// For the second parenthesis of `((SELECT …) UNION …)` in an expression, the end of this operand. sqlparser accepts it only as
/// `(SELECT * FROM (SELECT …) name UNION …)`.
fn first_operand(tokens: &[TokenWithSpan], at: usize) -> Option<usize> {
    use Keyword::{AS, EXCEPT, INTERSECT, MATERIALIZED, UNION};
    let [before, outer, inner] = tokens.get(at.checked_sub(2)?..=at)? else { return None };
    if inner.token != Token::LParen
        || outer.token != Token::LParen
        || matches!(
            keyword(before),
            Some(AS | MATERIALIZED | Keyword::FROM | Keyword::JOIN | UNION)
        )
    {
        return None;
    }
    tokens[at..]
        .iter()
        .find(|token| token.token != Token::LParen)
        .filter(|first| keyword(first) == Some(Keyword::SELECT))?;
    let mut depth = 0;
    let end = at
        + 1
        + tokens[at..].iter().position(|token| {
            depth +=
                i32::from(token.token == Token::LParen) - i32::from(token.token == Token::RParen);
            depth == 0
        })?;
    matches!(keyword(tokens.get(end)?)?, UNION | INTERSECT | EXCEPT).then_some(end)
}

/// The plain operator of `OPERATOR(pg_catalog.=) ANY`, and the number of tokens that it replaces.
fn quantified_operator(tokens: &[TokenWithSpan]) -> Option<(Token, usize)> {
    let [word, _, schema, _, operator, _, next, ..] = tokens else { return None };
    (keyword(word) == Some(Keyword::OPERATOR)
        && schema.token.to_string() == "pg_catalog"
        && matches!(keyword(next), Some(Keyword::ANY | Keyword::ALL)))
    .then(|| (operator.token.clone(), 6))
}
