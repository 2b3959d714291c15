//! The 22 queries of TPC-H with their validation parameters, and six simple queries.

use tpchgen::q_and_a::queries::query;

/// A query to measure.
#[derive(Clone, Debug)]
pub struct Query {
    /// The name in the report, such as `q7` or `count`.
    pub name: String,
    /// One statement without a semicolon.
    pub sql: String,
    /// Whether it is one of the 22 queries of TPC-H.
    pub is_standard: bool,
    /// The positions of the ORDER BY columns, if several rows can have the same values in them.
    pub tied_on: Option<&'static [usize]>,
}

/// The validation parameters of section 2.4 of the specification, in the order of the placeholders.
const PARAMETERS: [&[&str]; 22] = [
    &["90"],
    &["15", "BRASS", "EUROPE"],
    &["BUILDING", "1995-03-15"],
    &["1993-07-01"],
    &["ASIA", "1994-01-01"],
    &["1994-01-01", "0.06", "24"],
    &["FRANCE", "GERMANY"],
    &["BRAZIL", "AMERICA", "ECONOMY ANODIZED STEEL"],
    &["green"],
    &["1993-10-01"],
    &["GERMANY"],
    &["MAIL", "SHIP", "1994-01-01"],
    &["special", "requests"],
    &["1995-09-01"],
    &["1996-01-01"],
    &["Brand#45", "MEDIUM POLISHED", "49", "14", "23", "45", "19", "3", "36", "9"],
    &["Brand#23", "MED BOX"],
    &["300"],
    &["Brand#12", "Brand#23", "Brand#34", "1", "10", "20"],
    &["forest", "1994-01-01", "CANADA"],
    &["SAUDI ARABIA"],
    &["13", "31", "23", "29", "30", "18", "17"],
];

const SIMPLE: [(&str, &str); 6] = [
    ("count", "select count(*) from lineitem"),
    ("sum", "select sum(l_extendedprice) from lineitem where l_quantity < 24"),
    (
        "group",
        "select l_returnflag, l_linestatus, count(*), sum(l_quantity) from lineitem \
         group by l_returnflag, l_linestatus order by l_returnflag, l_linestatus",
    ),
    (
        "join",
        "select o_orderpriority, sum(l_extendedprice) from orders join lineitem \
         on l_orderkey = o_orderkey group by o_orderpriority order by o_orderpriority",
    ),
    (
        "top",
        "select l_orderkey, l_linenumber, l_extendedprice from lineitem \
         order by l_extendedprice desc, l_orderkey, l_linenumber limit 10",
    ),
    ("distinct", "select count(distinct l_partkey) from lineitem"),
];

/// Returns all queries for a scale factor, those of TPC-H first.
pub fn all(scale: f64) -> Vec<Query> {
    let simple = SIMPLE.map(|(name, sql)| Query {
        name: name.to_owned(),
        sql: sql.to_owned(),
        is_standard: false,
        tied_on: None,
    });
    let numbered = (1..).zip(PARAMETERS);
    numbered.map(|(number, values)| standard(number, values, scale)).chain(simple).collect()
}

fn standard(number: i32, parameters: &[&str], scale: f64) -> Query {
    let template = query(number).expect("TPC-H has 22 queries");
    let mut sql = template.trim().trim_end_matches(';').to_owned();
    // The last placeholder comes first, because `:1` is a prefix of `:10`.
    for (at, value) in parameters.iter().enumerate().rev() {
        sql = sql.replace(&format!(":{}", at + 1), value);
    }
    let sql = match number {
        // PostgreSQL accepts a precision only for seconds.
        1 => sql.replace("day (3)", "day"),
        2 | 18 | 21 => sql + "\nlimit 100",
        3 => sql + "\nlimit 10",
        10 => sql + "\nlimit 20",
        11 => sql.replace(":2", &format!("{:.10}", 0.0001 / scale)),
        15 => view_as_cte(&sql.replace(":s", "0")).expect("query 15 creates a view"),
        _ => sql,
    };
    let tied_on: Option<&[usize]> = match number {
        3 => Some(&[1, 2]),
        10 => Some(&[2]),
        11 => Some(&[1]),
        18 => Some(&[4, 3]),
        _ => None,
    };
    Query { name: format!("q{number}"), sql, is_standard: true, tied_on }
}

/// Turns CREATE VIEW, SELECT and DROP VIEW into one statement. Returns `None` for other scripts.
fn view_as_cte(script: &str) -> Option<String> {
    let mut statements = script.strip_prefix("create view ")?.split(';');
    let (head, body) = statements.next()?.split_once(") as")?;
    Some(format!("with {head}) as ({body}\n)\n{}", statements.next()?.trim()))
}

impl Query {
    /// Returns the first difference between two results. Rows that tie in ORDER BY may have any order.
    pub fn difference(&self, expected: &[Row], found: &[Row]) -> Option<String> {
        if expected.len() != found.len() {
            return Some(format!("{} rows instead of {}", found.len(), expected.len()));
        }
        let expected = self.sort_ties(expected);
        let found = self.sort_ties(found);
        let at = expected.iter().zip(&found).position(|(left, right)| left != right)?;
        Some(format!("row {} is {:?} instead of {:?}", at + 1, found[at], expected[at]))
    }

    fn sort_ties(&self, rows: &[Row]) -> Vec<Row> {
        let mut rows = rows.to_vec();
        if let Some(columns) = self.tied_on {
            let tie = |a: &Row, b: &Row| columns.iter().all(|at| a.get(*at) == b.get(*at));
            rows.chunk_by_mut(tie).for_each(<[Row]>::sort);
        }
        rows
    }
}

/// The values of a row as text. `None` is NULL.
pub type Row = Vec<Option<String>>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_query_is_one_statement_without_placeholders() {
        for query in all(0.1) {
            assert!(!query.sql.contains([':', ';']), "{}", query.sql);
        }
    }

    #[test]
    fn only_tied_rows_may_change_places() {
        let rows = |text: &str| -> Vec<Row> {
            let row = |word: &str| word.chars().map(|value| Some(value.to_string())).collect();
            text.split(' ').map(row).collect()
        };
        let differs = |text| all(1.0)[10].difference(&rows("a2 b2 c1"), &rows(text)).is_some();
        assert!(!differs("b2 a2 c1"));
        assert!(["c1 a2 b2", "a2 b2", "a2 b2 d1"].into_iter().all(differs));
    }
}
