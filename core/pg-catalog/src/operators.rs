//! The built-in rows of `pg_operator`: those of PostgreSQL, and those of extensions.

use std::sync::LazyLock;

use crate::rows::Source;
use shardforge_base::auth::principal::SUPERUSER_OID;
use shardforge_planner::catalog::lookup::extension_of;
use shardforge_planner::catalog::snapshot::PG_CATALOG;
use shardforge_value::datum::Row;
use shardforge_value::functions::{self, FunctionDef, FunctionId};

/// The first operator of an extension's function has the function's OID. Each further one has an OID that is lower by this number.
const OID_STEP: u32 = 2_000;

/// The operators that the binder evaluates without their functions, by the end of the function's name.
#[rustfmt::skip]
const IMPLIED: [(&str, &[&str]); 10] = [
    ("_eq", &["="]), ("_ne", &["<>"]), ("_lt", &["<"]), ("_le", &["<="]), ("_gt", &[">"]), ("_ge", &[">="]),
    ("texticlike", &["~~", "~~*"]), ("texticnlike", &["!~~", "!~~*"]), ("texticregexeq", &["~", "~*"]), ("texticregexne", &["!~", "!~*"]),
];

/// Pairs of symbols of extensions that have the same result if the operands change places.
const COMMUTATORS: &str = "= = <> <> < > <= >= #<# #># #<=# #>=# ~<~ ~>~ ~<=~ ~>=~ @> <@ ^@> ^<@ @ @ ^@ ^@ ? ? ^? ^? ~ ~ ^~ ^~ \
    % % <% %> <<% %>> <-> <-> <<-> <->> <<<-> <->>> <#> <#> <=> <=> <+> <+> <~> <~> <%> <%> + + * *";
/// Pairs of symbols with opposite results.
const NEGATORS: &str =
    "= <> < >= > <= #<# #>=# #># #<=# ~<~ ~>=~ ~>~ ~<=~ ~ !~ ~* !~* ~~ !~~ ~~* !~~*";

/// An operator. Those of PostgreSQL are the lines of `operators.txt`, which `scripts/catalogs.py` writes.
pub(crate) struct BuiltInOperator {
    pub(crate) oid: u32,
    pub(crate) function: &'static FunctionDef,
    commutator: u32,
    negator: u32,
    merges: bool,
    hashes: bool,
    pub(crate) name: &'static str,
}

/// The operators whose functions exist, by OID.
pub(crate) static OPERATORS: LazyLock<Vec<BuiltInOperator>> = LazyLock::new(|| {
    let mut all = of_extensions();
    all.extend(include_str!("operators.txt").lines().filter_map(BuiltInOperator::parse));
    all.sort_by_key(|operator| operator.oid);
    all
});

impl BuiltInOperator {
    fn parse(line: &'static str) -> Option<Self> {
        let (numbers, name) = line.rsplit_once(' ')?;
        let numbers: Vec<u32> = numbers.split(' ').flat_map(str::parse).collect();
        let [oid, function, commutator, negator, merges, hashes] = numbers[..] else { return None };
        let function = functions::by_id(FunctionId(function))?;
        Some(Self {
            oid,
            function,
            commutator,
            negator,
            merges: merges == 1,
            hashes: hashes == 1,
            name,
        })
    }

    pub(crate) fn by_oid(oid: u32) -> Option<&'static Self> {
        OPERATORS.get(OPERATORS.binary_search_by_key(&oid, |operator| operator.oid).ok()?)
    }

    /// The left type of a prefix operator is 0.
    pub(crate) fn operands(&self) -> [u32; 2] {
        [1, 0].map(|back| self.function.args.iter().nth_back(back).copied().unwrap_or(0))
    }
}

pub(crate) fn operators(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let scope = super::scope(source.context, &source.catalog);
    let listed = |oid| BuiltInOperator::by_oid(oid).map_or(0, |operator| operator.oid);
    let line = move |operator: &BuiltInOperator| {
        let [left, right] = operator.operands();
        source
            .line()
            .oid("oid", operator.oid)
            .text("oprname", operator.name)
            .oid(
                "oprnamespace",
                source
                    .namespace(scope.extension_schema(operator.function.oid).unwrap_or(PG_CATALOG)),
            )
            .oid("oprowner", SUPERUSER_OID)
            .text("oprkind", if left == 0 { "l" } else { "b" })
            .bool("oprcanmerge", operator.merges)
            .bool("oprcanhash", operator.hashes)
            .oid("oprleft", left)
            .oid("oprright", right)
            .oid("oprresult", operator.function.returns)
            .oid("oprcom", listed(operator.commutator))
            .oid("oprnegate", listed(operator.negator))
            .oid("oprcode", operator.function.oid)
            .done()
    };
    OPERATORS
        .iter()
        .filter(move |operator| scope.has_built_in(operator.function.oid, None))
        .map(line)
}

fn of_extensions() -> Vec<BuiltInOperator> {
    let mut all = Vec::new();

    // Each function of an extension lists its operators, or implies them by the end of its name.
    // The OID of an operator is derived from that of its function.
    for &function in functions::all()
        .iter()
        .filter(|function| !function.internal && extension_of(function.oid).is_some())
    {
        let implied = IMPLIED.iter().find(|suffix_operators| {
            function.operators.is_empty() && function.name.ends_with(suffix_operators.0)
        });
        let names =
            (0..).zip(implied.map_or(function.operators, |suffix_operators| suffix_operators.1));
        all.extend(names.map(|(at, name)| (function.oid - at * OID_STEP, *name, function)));
    }

    // `pairs` lists symbols two by two. The partner has the other symbol of the pair, and the given types.
    let partner = |pairs: &str, name: &str, args: &[u32]| {
        let words = Vec::from_iter(pairs.split(' '));
        let other = words[words.iter().position(|word| *word == name)? ^ 1];
        all.iter()
            .find(|operator| operator.1 == other && operator.2.args == args)
            .map(|operator| operator.0)
    };
    let one = |&(oid, name, function): &(u32, &'static str, &'static FunctionDef)| {
        let swapped = Vec::from_iter(function.args.iter().rev().copied());
        // A text and its pattern cannot change places.
        let commutator = partner(COMMUTATORS, name, &swapped)
            .filter(|partner_oid| name != "~" || *partner_oid != oid);
        let negator = partner(NEGATORS, name, function.args);
        let [commutator, negator] = [commutator, negator].map(Option::unwrap_or_default);
        BuiltInOperator {
            oid,
            function,
            commutator,
            negator,
            merges: name == "=",
            hashes: name == "=",
            name,
        }
    };
    all.iter().map(one).collect()
}
