//! Turns bytes into SQL statements. Each choice consumes a byte. After the last byte, each choice is the first one.
//!
//! `grammar.txt` has the rules and describes their notation. Functions, operators, types and parameters come from the
//! tables of the core, so a new one is tested without a change here.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use shardforge_core::value::functions::{self, FunctionDef, OperatorDef};
use shardforge_core::value::types::type_table::{CASTS, TYPES, TypeRow, oid};

/// Length of a statement from which on each rule takes its first alternative.
const TEXT_BYTES: usize = 200_000;
/// Lengths of long lists and depths of deep nesting. They are near the limits of the server.
const LENGTHS: [usize; 8] = [9, 33, 70, 101, 300, 1_599, 1_700, 9_000];
const DEPTHS: [usize; 10] = [2, 3, 6, 12, 24, 40, 62, 120, 300, 4_000];
/// Stand for the position in a list and for the nested text, until they are replaced.
const POSITION: &str = "\u{1}";
const HOLE: &str = "\u{2}";
/// The columns that all tables have, and their types.
const COLUMNS: [(&str, u32); 7] = [
    ("id", oid::INT4),
    ("n", oid::NUMERIC),
    ("s", oid::TEXT),
    ("b", oid::BOOL),
    ("d", oid::TIMESTAMPTZ),
    ("j", oid::JSONB),
    ("l", 1007),
];

struct Vocabulary {
    rules: BTreeMap<&'static str, Vec<&'static str>>,
    functions: Vec<&'static FunctionDef>,
    operators: Vec<&'static OperatorDef>,
    types: Vec<&'static TypeRow>,
}

static VOCABULARY: LazyLock<Vocabulary> = LazyLock::new(|| {
    let mut functions = functions::all().to_vec();
    let mut names: Vec<_> = functions.iter().flat_map(|def| def.operators).copied().collect();
    names.sort_unstable();
    names.dedup();
    let operators = names.into_iter().flat_map(functions::operators).collect();
    // No client can send the names of internal functions.
    functions.retain(|def| !def.internal && !def.combines_rows());
    let types = TYPES.iter().filter(|row| !b"PX".contains(&row.category)).collect();
    Vocabulary { rules: rules(), functions, operators, types }
});

fn rules() -> BTreeMap<&'static str, Vec<&'static str>> {
    let mut rules = BTreeMap::<_, Vec<_>>::new();
    let mut name = "";
    let lines = include_str!("grammar.txt").lines();
    for mut line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if !line.starts_with(' ') {
            (name, line) = line.split_once(':').expect("a rule begins with its name");
        }
        for alternative in line.split(" | ").map(str::trim).filter(|text| !text.is_empty()) {
            let weighted = alternative.split_once("× ");
            let (weight, text) = weighted.unwrap_or(("1", alternative));
            let weight = weight.parse().expect("a weight is a number");
            rules.entry(name).or_default().extend(std::iter::repeat_n(text, weight));
        }
    }
    let settings = include_str!("../../core/sql/src/context/settings.txt").lines();
    rules.insert("any_parameter", settings.filter_map(|line| line.split('\t').next()).collect());
    for (rule, count) in [("aggregate_of_one", 1), ("aggregate_of_two", 2)] {
        let fits = |def: &&&FunctionDef| {
            def.args.len() == count && def.aggregate().is_some_and(|kind| !kind.is_ordered_set())
        };
        let mut names = Vec::from_iter(functions::all().iter().filter(fits).map(|def| def.name));
        names.sort_unstable();
        names.dedup();
        rules.insert(rule, names);
    }
    rules
}

/// A statement, and how it is sent.
#[derive(Clone, Debug, Default)]
pub(crate) struct Request {
    pub(crate) sql: String,
    /// With the extended protocol and binary results.
    pub(crate) is_extended: bool,
    /// It may run for longer than the others before it is cancelled.
    pub(crate) is_long: bool,
}

/// Returns the statements that the bytes choose.
pub(crate) fn requests(mut bytes: &[u8]) -> impl Iterator<Item = Request> {
    std::iter::from_fn(move || {
        let (&mode, rest) = bytes.split_first()?;
        let mut writer = Writer {
            bytes: rest,
            open: Vec::new(),
            levels: [1, 1, 2, 2, 3][usize::from(mode) % 5],
            written: 0,
            prefix: None,
            ty: oid::INT4,
        };
        let sql = writer.rule("statement").replace(POSITION, "0");
        bytes = writer.bytes;
        let is_extended = mode % 8 == 7 && !sql.contains("stdin") && !sql.contains(';');
        Some(Request { sql, is_extended, is_long: mode % 32 == 30 })
    })
}

/// Writes one statement.
struct Writer<'a> {
    bytes: &'a [u8],
    /// The rules that are being written.
    open: Vec<&'static str>,
    /// How much deeper expressions and rules may contain themselves.
    levels: usize,
    /// An estimate of the length of the statement.
    written: usize,
    /// What precedes the name of a column here, or `None` if there are no columns.
    prefix: Option<&'static str>,
    /// The type of the innermost expression.
    ty: u32,
}

impl Writer<'_> {
    fn below(&mut self, bound: usize) -> usize {
        if TEXT_BYTES < self.written {
            return 0;
        }
        let length = if bound <= 64 { 1 } else { 2 };
        let (taken, rest) = self.bytes.split_at(length.min(self.bytes.len()));
        self.bytes = rest;
        taken.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)) % bound
    }

    fn pick<T: Copy>(&mut self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let items: Vec<T> = items.into_iter().collect();
        (!items.is_empty()).then(|| items[self.below(items.len())])
    }

    fn any_type(&mut self) -> u32 {
        if self.below(2) == 0 {
            return COLUMNS[self.below(COLUMNS.len())].1;
        }
        let row = VOCABULARY.types[self.below(VOCABULARY.types.len())];
        if self.below(8) == 7 && row.array_oid != 0 { row.array_oid } else { row.oid }
    }

    /// Runs `write` one level deeper.
    fn deeper(&mut self, write: impl FnOnce(&mut Self) -> String) -> String {
        let levels = self.levels;
        self.levels = levels.saturating_sub(1);
        let text = write(self);
        self.levels = levels;
        text
    }

    fn rule(&mut self, name: &str) -> String {
        let found = VOCABULARY.rules.get_key_value(name);
        let (name, alternatives) = found.unwrap_or_else(|| panic!("there is no rule {name}"));
        let is_again = self.open.contains(name);
        let at = if is_again && self.levels == 0 { 0 } else { self.below(alternatives.len()) };
        let prefix = self.prefix;
        let ty = self.ty;
        self.open.push(name);
        let text = match is_again {
            true => self.deeper(|writer| writer.alternative(alternatives[at])),
            false => self.alternative(alternatives[at]),
        };
        self.open.pop();
        (self.prefix, self.ty) = (prefix, ty);
        text
    }

    fn alternative(&mut self, mut rest: &str) -> String {
        let is_name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
        let mut text = String::new();
        self.written += rest.len();
        while let Some((before, after)) = rest.split_once('@') {
            text += before;
            let (name, after) = after.split_at(after.find(|c| !is_name(c)).unwrap_or(after.len()));
            if name.is_empty() {
                text.push('@');
                rest = after;
                continue;
            }
            let suffix = after.chars().next().filter(|c| "?+*$^&".contains(*c));
            rest = &after[suffix.map_or(0, char::len_utf8)..];
            text += &match suffix {
                Some('?') if self.below(3) < 2 => String::new(),
                Some('+') => self.list(name, ", "),
                Some('*') => self.list(name, " "),
                Some('$') => format!("$q{0}${1}$q{0}$", self.open.len(), self.symbol(name)),
                Some('^') => self.nest(name),
                _ => self.symbol(name), // no suffix, or one that only ends the name
            };
        }
        text + rest
    }

    /// Writes a few different items, or many copies of one.
    fn list(&mut self, name: &str, separator: &str) -> String {
        let items: Vec<String> = match self.below(40) {
            39 => {
                let length = LENGTHS[self.below(LENGTHS.len())];
                let item = self.symbol(name);
                let length = length.min(TEXT_BYTES / (item.len() + 1)).max(1);
                self.written += length * item.len();
                vec![item; length]
            }
            choice => (0..[1, 1, 2, 3][choice % 4]).map(|_| self.symbol(name)).collect(),
        };
        let numbered = |(at, item): (usize, &String)| item.replace(POSITION, &at.to_string());
        items.iter().enumerate().map(numbered).collect::<Vec<_>>().join(separator)
    }

    /// Writes an alternative of `NAME_around` many times around the symbol `NAME`.
    fn nest(&mut self, name: &str) -> String {
        let depth = DEPTHS[self.below(DEPTHS.len())];
        let around = format!("{name}_around");
        let around = self.rule(&around);
        let inner = self.symbol(name);
        let (before, after) = around.split_once(HOLE).expect("the alternative has a hole");
        let depth = depth.min(TEXT_BYTES / around.len()).max(1);
        self.written += depth * around.len();
        format!("{}{inner}{}", before.repeat(depth), after.repeat(depth))
    }

    fn symbol(&mut self, name: &str) -> String {
        let prefix = self.prefix;
        let ty = self.ty;
        let words = &*VOCABULARY;
        match name {
            "position" => return POSITION.to_owned(),
            "hole" => return HOLE.to_owned(),
            "nothing" => {}
            "columns" => self.prefix = Some(""),
            "variables" => self.prefix = Some("v_"),
            "new_row" => self.prefix = Some("new."),
            "constants" => self.prefix = None,
            "choose_type" => self.ty = self.any_type(),
            "same_type" => return type_name(ty),
            "same" => return self.expression(ty),
            "same_literal" => return self.literal(ty),
            "any" => {
                let ty = self.any_type();
                return self.expression(ty);
            }
            "any_call" | "any_set_call" => {
                let is_set = name == "any_set_call";
                let all = words.functions.iter().filter(|def| def.returns_set() == is_set);
                let def = self.pick(all).expect("there are functions");
                return self.deeper(|writer| writer.call(def));
            }
            "any_operation" => {
                let def = words.operators[self.below(words.operators.len())];
                return self.deeper(|writer| writer.operation(def));
            }
            _ => {
                let row = TYPES.iter().find(|row| row.typname == name);
                let text = match row {
                    Some(row) => self.expression(row.oid),
                    None => self.rule(name),
                };
                (self.prefix, self.ty) = (prefix, ty);
                return text;
            }
        }
        String::new()
    }

    /// Writes an expression of a type.
    fn expression(&mut self, ty: u32) -> String {
        let words = &*VOCABULARY;
        let outer = std::mem::replace(&mut self.ty, ty);
        let choice = if self.levels == 0 { 0 } else { self.below(8) };
        let text = self.deeper(|writer| {
            let text = match choice {
                2 | 3 => {
                    let all = words.functions.iter();
                    let fitting = all.filter(|def| def.returns == ty && !def.returns_set());
                    writer.pick(fitting).map(|def| writer.call(def))
                }
                4 => {
                    let fitting = words.operators.iter().filter(|def| def.function.returns == ty);
                    writer.pick(fitting).map(|def| writer.operation(def))
                }
                5 => {
                    let from = writer.pick(CASTS.iter().filter(|cast| cast.1 == ty));
                    from.map(|cast| format!("({})::{}", writer.expression(cast.0), type_name(ty)))
                }
                6 => Some(writer.rule("expression")),
                7 => {
                    let name = format!("expression_{}", type_name(ty));
                    words.rules.contains_key(&*name).then(|| writer.rule(&name))
                }
                _ => None, // a column or a literal
            };
            text.unwrap_or_else(|| writer.leaf(ty))
        });
        self.ty = outer;
        text
    }

    fn leaf(&mut self, ty: u32) -> String {
        let column = COLUMNS.iter().find(|(_, column_type)| *column_type == ty);
        match (self.below(24), self.prefix.zip(column)) {
            (23, _) => format!("null::{}", type_name(ty)),
            (12.., Some((prefix, (name, _)))) => format!("{prefix}{name}"),
            _ => self.literal(ty), // also if there is no column of this type
        }
    }

    fn literal(&mut self, ty: u32) -> String {
        let outer = std::mem::take(&mut self.open);
        self.open = outer.iter().map(|_| "").collect(); // a literal may use any alternative
        let name = type_name(ty);
        let rule_name = format!("literal_{}", type_name(ty));
        let text = match TYPES.iter().find(|row| row.array_oid == ty) {
            _ if VOCABULARY.rules.contains_key(&*rule_name) => self.rule(&rule_name),
            Some(element) => {
                self.ty = element.oid;
                self.rule("array_literal")
            }
            None => self.rule("literal_text"),
        };
        self.open = outer;
        format!("({text})::{name}")
    }

    /// Writes an argument. All polymorphic parameters of a call get the type `element`.
    fn argument(&mut self, ty: u32, element: &mut Option<u32>) -> String {
        let is_concrete = |row: &&TypeRow| row.oid == ty || row.array_oid == ty;
        if VOCABULARY.types.iter().any(is_concrete) {
            return self.expression(ty);
        }
        let ranges = VOCABULARY.types.iter().filter(|row| row.category == b'R');
        let chosen = match (ty, *element) {
            (oid::ANYENUM, _) => return self.rule("enum_value"),
            (oid::RECORD, _) => return self.rule("row_value"),
            (oid::ANYRANGE | oid::ANYMULTIRANGE, None) => {
                self.pick(ranges).expect("there are ranges").oid
            }
            (oid::ANY, _) | (_, None) => self.any_type(),
            (_, Some(chosen)) => chosen,
        };
        *element = Some(chosen);
        let array = TYPES.iter().find(|row| row.oid == chosen && row.array_oid != 0);
        self.expression(array.filter(|_| ty == oid::ANYARRAY).map_or(chosen, |row| row.array_oid))
    }

    fn call(&mut self, def: &FunctionDef) -> String {
        let mut element = None;
        let mut arguments: Vec<_> =
            def.args.iter().map(|ty| self.argument(*ty, &mut element)).collect();
        if def.variadic && self.below(2) == 1 {
            self.ty = def.args.last().copied().filter(|ty| *ty != oid::ANY).unwrap_or(oid::TEXT);
            if VOCABULARY.types.iter().any(|row| row.oid == self.ty) {
                arguments.push(self.list("same", ", "));
            }
        }
        format!("\"{}\"({})", def.name, arguments.join(", "))
    }

    fn operation(&mut self, def: &OperatorDef) -> String {
        let mut element = None;
        let (right, left) = def.function.args.split_last().expect("an operator has an operand");
        let left = left.first().map(|left| self.argument(*left, &mut element));
        let right = self.argument(*right, &mut element);
        format!("({} {} {right})", left.unwrap_or_default(), def.name)
    }
}

fn type_name(ty: u32) -> String {
    let row = TYPES.iter().find(|row| row.oid == ty || row.array_oid == ty).expect("a known type");
    let name = if row.oid == oid::INTERNAL_CHAR { row.name } else { row.typname };
    format!("{name}{}", if row.oid == ty { "" } else { "[]" })
}
