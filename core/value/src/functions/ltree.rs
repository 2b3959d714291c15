//! Functions and operators of the extension `ltree`.

use shardforge_base::error::{SqlError, sqlstate};

use super::registry::{FunctionDef, Outcome, int, invalid, text};
use crate::datum::Datum;
use crate::types::bounds::WorkBudget;
use crate::types::compound::Compound;
use crate::types::compound::ltree::{self, labels};
use crate::types::type_table::oid;

functions!(
    #[sql(15210 text2ltree(TEXT) -> LTREE, Immutable)]
    fn from_text(path: &str) -> Outcome {
        ltree::parse(oid::LTREE, path)
    }

    #[sql(15211 ltree2text(LTREE) -> TEXT, Immutable)]
    fn to_text(path: &Compound) -> Outcome {
        text(path.text())
    }

    #[sql(15212 nlevel(LTREE) -> INT4, Immutable)]
    fn nlevel(path: &Compound) -> Outcome {
        Ok(int(labels(path).len()))
    }

    #[sql(15213 subltree(LTREE, INT4, INT4) -> LTREE, Immutable)]
    fn subltree(path: &Compound, start: i64, end: i64) -> Outcome {
        let all = labels(path);
        if !(0..all.len() as i64).contains(&start) || end < start {
            return Err(invalid("invalid positions"));
        }
        from_text(&all[start as usize..all.len().min(end as usize)].join("."))
    }

    /// A negative start counts from the end. PostgreSQL 15 applies this rule twice.
    #[sql(15214 subpath(LTREE, INT4, INT4) -> LTREE, Immutable)]
    #[sql(15215 subpath(LTREE, INT4) -> LTREE, Immutable)]
    fn subpath(path: &Compound, start: i64, len: Option<i64>) -> Outcome {
        let count = labels(path).len() as i64;
        let start = (0..2).fold(start, |at, _| if at < 0 { count + at } else { at });
        subltree(path, start, len.map_or(count, |len| len + if len < 0 { count } else { start }))
    }

    #[sql(15216 index(LTREE, LTREE) -> INT4, Immutable)]
    #[sql(15217 index(LTREE, LTREE, INT4) -> INT4, Immutable)]
    fn index(path: &Compound, part: &Compound, start: Option<i64>) -> Outcome {
        let all = labels(path);
        let start = start.unwrap_or(0);
        let start = (if start < 0 { all.len() as i64 + start } else { start })
            .clamp(0, all.len() as i64) as usize;
        // With a dot at both ends, a search in the text matches only whole labels. The dots before the match give its position.
        let rest = format!(".{}.", all[start..].join("."));
        let found = rest.find(&format!(".{}.", part.text())).filter(|_| !part.text().is_empty());
        Ok(found.map_or(Datum::Int4(-1), |at| int(start + rest[..at].matches('.').count())))
    }

    #[sql(15218 ltree_addltree(LTREE, LTREE) -> LTREE as "||", Immutable)]
    #[sql(15219 ltree_addtext(LTREE, TEXT) -> LTREE as "||", Immutable)]
    #[sql(15220 ltree_textadd(TEXT, LTREE) -> LTREE as "||", Immutable)]
    fn concat(both: &[Datum]) -> Outcome {
        let texts = both.iter().filter_map(|operand| {
            if let Datum::Compound(path) = operand { Some(path.text()) } else { operand.as_str() }
        });
        from_text(&Vec::from_iter(texts.filter(|path_text| !path_text.is_empty())).join("."))
    }

    /// Returns the longest path that is a proper ancestor of all arguments.
    #[sql(15221 lca(LTREE_ARRAY) -> LTREE, Immutable)]
    #[sql(15222 lca(LTREE, LTREE) -> LTREE, Immutable)]
    #[sql(15223 lca(LTREE, LTREE, LTREE) -> LTREE, Immutable)]
    #[sql(15224 lca(LTREE, LTREE, LTREE, LTREE) -> LTREE, Immutable)]
    #[sql(15225 lca(LTREE, LTREE, LTREE, LTREE, LTREE) -> LTREE, Immutable)]
    #[sql(15226 lca(LTREE, LTREE, LTREE, LTREE, LTREE, LTREE) -> LTREE, Immutable)]
    #[sql(15227 lca(LTREE, LTREE, LTREE, LTREE, LTREE, LTREE, LTREE) -> LTREE, Immutable)]
    #[sql(15228 lca(LTREE, LTREE, LTREE, LTREE, LTREE, LTREE, LTREE, LTREE) -> LTREE, Immutable)]
    fn lca(given: &[Datum]) -> Outcome {
        let mut common = None;
        for path in if let [array] = given { elements(array)? } else { given } {
            let all = labels(path.get()?);
            let Some((_, ancestors)) = all.split_last() else { return Ok(Datum::Null) };
            let kept = common.get_or_insert_with(|| ancestors.to_vec());
            kept.truncate(
                kept.iter().zip(ancestors).take_while(|(label, other)| label == other).count(),
            );
        }
        common.map_or(Ok(Datum::Null), |all| from_text(&all.join(".")))
    }

    /// Returns the first of the paths for which the operator holds with one of the other values.
    #[sql(15229 _ltree_extract_isparent(LTREE_ARRAY, LTREE) -> LTREE as "?@>", Immutable)]
    #[sql(15230 _ltree_extract_risparent(LTREE_ARRAY, LTREE) -> LTREE as "?<@", Immutable)]
    #[sql(15231 _ltq_extract_regex(LTREE_ARRAY, LQUERY) -> LTREE as "?~", Immutable)]
    #[sql(15232 _ltxtq_extract_exec(LTREE_ARRAY, LTXTQUERY) -> LTREE as "?@", Immutable)]
    fn first(function: &FunctionDef, paths: &Datum, others: &Datum) -> Outcome {
        let others = elements(others)?;
        let budget = WorkBudget::begin();
        for (path, other) in
            elements(paths)?.iter().flat_map(|path| others.iter().map(move |other| (path, other)))
        {
            let tree_path: &Compound = path.get()?;
            let other: &Compound = other.get()?;
            budget.spend(1 + tree_path.text().len() as u64 / 256)?;
            let holds = match other.oid {
                oid::LTREE if function.operators[0].ends_with('>') => {
                    is_ancestor(tree_path.text(), other.text())
                }
                oid::LTREE => is_ancestor(other.text(), tree_path.text()),
                _ => ltree::matches(tree_path, other, &budget)?, // a query
            };
            if holds {
                return Ok(path.clone());
            }
        }
        Ok(Datum::Null)
    }

    #[sql(15233 ltree_isparent(LTREE, LTREE) -> BOOL as "@>" "^@>", Immutable)]
    #[sql(15234 ltree_risparent(LTREE, LTREE) -> BOOL as "<@" "^<@", Immutable)]
    #[sql(15235 _ltree_isparent(LTREE_ARRAY, LTREE) -> BOOL as "@>" "^@>", Immutable)]
    #[sql(15236 _ltree_r_isparent(LTREE, LTREE_ARRAY) -> BOOL as "<@" "^<@", Immutable)]
    #[sql(15237 _ltree_risparent(LTREE_ARRAY, LTREE) -> BOOL as "<@" "^<@", Immutable)]
    #[sql(15238 _ltree_r_risparent(LTREE, LTREE_ARRAY) -> BOOL as "@>" "^@>", Immutable)]
    #[sql(15239 ltq_regex(LTREE, LQUERY) -> BOOL as "~" "^~", Immutable)]
    #[sql(15240 lt_q_regex(LTREE, LQUERY_ARRAY) -> BOOL as "?" "^?", Immutable)]
    #[sql(15241 ltxtq_exec(LTREE, LTXTQUERY) -> BOOL as "@" "^@", Immutable)]
    #[sql(15242 _ltq_regex(LTREE_ARRAY, LQUERY) -> BOOL as "~" "^~", Immutable)]
    #[sql(15243 _lt_q_regex(LTREE_ARRAY, LQUERY_ARRAY) -> BOOL as "?" "^?", Immutable)]
    #[sql(15244 _ltxtq_exec(LTREE_ARRAY, LTXTQUERY) -> BOOL as "@" "^@", Immutable)]
    fn holds(function: &FunctionDef, paths: &Datum, others: &Datum) -> Outcome {
        Ok(Datum::Bool(!first(function, paths, others)?.is_null()))
    }

    #[sql(15245 ltq_rregex(LQUERY, LTREE) -> BOOL as "~" "^~", Immutable)]
    #[sql(15246 lt_q_rregex(LQUERY_ARRAY, LTREE) -> BOOL as "?" "^?", Immutable)]
    #[sql(15247 ltxtq_rexec(LTXTQUERY, LTREE) -> BOOL as "@" "^@", Immutable)]
    #[sql(15248 _ltq_rregex(LQUERY, LTREE_ARRAY) -> BOOL as "~" "^~", Immutable)]
    #[sql(15249 _lt_q_rregex(LQUERY_ARRAY, LTREE_ARRAY) -> BOOL as "?" "^?", Immutable)]
    #[sql(15250 _ltxtq_rexec(LTXTQUERY, LTREE_ARRAY) -> BOOL as "@" "^@", Immutable)]
    fn holds_reversed(function: &FunctionDef, queries: &Datum, paths: &Datum) -> Outcome {
        holds(function, paths, queries)
    }
);

fn is_ancestor(upper: &str, lower: &str) -> bool {
    upper.is_empty()
        || lower.strip_prefix(upper).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Returns the elements of an array, or a single value.
fn elements(value: &Datum) -> Result<&[Datum], SqlError> {
    if 1 < value.shape().len() {
        return Err(SqlError::new(
            sqlstate::ARRAY_SUBSCRIPT_ERROR,
            "array must be one-dimensional",
        ));
    } else if value.listed().iter().any(Datum::is_null) {
        return Err(SqlError::new(
            sqlstate::NULL_VALUE_NOT_ALLOWED,
            "array must not contain nulls",
        ));
    }
    Ok(value.listed())
}
