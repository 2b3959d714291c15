//! Parses a regular expression with limited work for its character classes.
//!
//! The parser's crate expands and folds classes without a limit, and its time for folding grows with the number of all
//! characters in a class. So this module counts the work of each class first, and folds only the characters that have a case.
//!
//! Named classes have the characters that PostgreSQL gives them in the locale `C.UTF-8`.

use regex_syntax::ast::{
    self, Ast, ClassAsciiKind, ClassBracketed, ClassPerlKind, ClassSet, ClassSetItem, Flag,
    FlagsItemKind,
};
use regex_syntax::hir::translate::{Translator, TranslatorBuilder};
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind};

use shardforge_base::limit;

/// Maximum depth of groups, repetitions and classes. It bounds the recursion of this module.
const DEPTH_MAX: u32 = 64;
/// The ranges of one Unicode property in a named class, and those of the rest of it.
const RANGES_LARGE: u64 = 800;
const RANGES_SMALL: u64 = 80;
/// Number of ranges that are built and sorted for one unit of work.
const BUILT_PER_UNIT: u64 = 8;
/// Number of ranges that are copied or compared for one unit of work.
const RANGES_PER_UNIT: u64 = 32;
/// Number of characters that are folded for one unit of work.
const FOLDS_PER_UNIT: u64 = 2;

/// Why a pattern is refused.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum Refusal {
    /// The error text of the parser.
    Malformed(String),
    /// Its classes need more work than one call may do.
    TooComplex,
}

fn malformed(error: impl ToString) -> Refusal {
    Refusal::Malformed(error.to_string())
}

/// The error for `\p`, which PostgreSQL does not have.
fn unknown_escape() -> Refusal {
    malformed(r"invalid escape \ sequence")
}

/// Parses a pattern in the syntax of the regex crates. Adds the work for its classes to `units`, also if it fails.
pub(super) fn parse(pattern: &str, is_folded: bool, units: &mut u64) -> Result<Hir, Refusal> {
    let mut parser = ast::parse::ParserBuilder::new().nest_limit(DEPTH_MAX).build();
    let mut tree = parser.parse(pattern).map_err(malformed)?;
    Classes { pattern, is_folded, units }.visit(&mut tree)?;
    let mut builder = TranslatorBuilder::new();
    builder.case_insensitive(is_folded).dot_matches_new_line(true);
    builder.build().translate(pattern, &tree).map_err(malformed)
}

struct Classes<'a> {
    pattern: &'a str,
    /// Whether case is ignored at the present position.
    is_folded: bool,
    units: &'a mut u64,
}

impl Classes<'_> {
    fn visit(&mut self, tree: &mut Ast) -> Result<(), Refusal> {
        let mut class = match tree {
            Ast::Flags(set) => {
                self.follow(&set.flags);
                return Ok(());
            }
            Ast::Group(group) => {
                let outside = self.is_folded;
                group.flags().into_iter().for_each(|flags| self.follow(flags));
                self.visit(&mut group.ast)?;
                self.is_folded = outside;
                return Ok(());
            }
            Ast::Repetition(repetition) => return self.visit(&mut repetition.ast),
            Ast::Alternation(all) => {
                return all.asts.iter_mut().try_for_each(|child| self.visit(child));
            }
            Ast::Concat(all) => return all.asts.iter_mut().try_for_each(|child| self.visit(child)),
            Ast::Empty(_) | Ast::Literal(_) | Ast::Dot(_) | Ast::Assertion(_) => return Ok(()),
            Ast::ClassPerl(class) => {
                let kind = ClassSet::Item(ClassSetItem::Perl((**class).clone()));
                ClassBracketed { span: class.span, negated: false, kind }
            }
            Ast::ClassUnicode(_) => return Err(unknown_escape()),
            Ast::ClassBracketed(class) => (**class).clone(),
        };
        // Each item is added to the sorted ranges of the earlier ones.
        let (items, ranges) = size(&class.kind)?;
        self.spend(ranges / BUILT_PER_UNIT + items * ranges / RANGES_PER_UNIT)?;
        self.define_names(&mut class.kind)?;
        *tree = if self.is_folded { self.folded(class)? } else { Ast::class_bracketed(class) };
        Ok(())
    }

    /// Replaces each named class in a set by its definition.
    fn define_names(&self, set: &mut ClassSet) -> Result<(), Refusal> {
        match set {
            ClassSet::Item(item) => self.define_item(item),
            ClassSet::BinaryOp(operation) => {
                self.define_names(&mut operation.lhs)?;
                self.define_names(&mut operation.rhs)
            }
        }
    }

    fn define_item(&self, item: &mut ClassSetItem) -> Result<(), Refusal> {
        match item {
            ClassSetItem::Bracketed(class) => return self.define_names(&mut class.kind),
            ClassSetItem::Union(union) => {
                return union.items.iter_mut().try_for_each(|item| self.define_item(item));
            }
            _ => {} // it contains no other item
        }
        if let Some((text, negated)) = definition(item, self.is_folded)
            && let Ast::ClassBracketed(class) =
                &ast::parse::Parser::new().parse(text).map_err(malformed)?
        {
            let kind = ClassSet::Item(ClassSetItem::Bracketed(class.clone()));
            *item = ClassSetItem::Bracketed(Box::new(ClassBracketed {
                span: *item.span(),
                negated,
                kind,
            }));
        }
        Ok(())
    }

    fn follow(&mut self, flags: &ast::Flags) {
        self.is_folded = flags.flag_state(Flag::CaseInsensitive).unwrap_or(self.is_folded);
    }

    fn spend(&mut self, units: u64) -> Result<(), Refusal> {
        let sum = self.units.saturating_add(units);
        if limit::CALL_UNITS_MAX < sum {
            return Err(Refusal::TooComplex);
        }
        *self.units = sum;
        Ok(())
    }

    /// Returns a group that does not ignore case, with a class that has the other cases of its characters too.
    fn folded(&mut self, class: ClassBracketed) -> Result<Ast, Refusal> {
        let ClassBracketed { span, negated, kind } = class;
        let inner = ClassBracketed { span, negated: false, kind };
        let translated =
            Translator::new().translate(self.pattern, &Ast::class_bracketed(inner.clone()));
        let literal = |c| ast::Literal { span, kind: ast::LiteralKind::Verbatim, c };
        let range = |range: &ClassUnicodeRange| {
            let start = literal(range.start());
            let end = literal(range.end());
            ClassSetItem::Range(ast::ClassSetRange { span, start, end })
        };
        let others = self.other_cases(&characters(translated.map_err(malformed)?))?;
        let mut items: Vec<ClassSetItem> = others.iter().map(range).collect();
        self.spend((items.len() as u64).pow(2) / RANGES_PER_UNIT)?;
        items.push(ClassSetItem::Bracketed(Box::new(inner)));
        let kind = ClassSet::union(ast::ClassSetUnion { span, items });
        let items = [FlagsItemKind::Negation, FlagsItemKind::Flag(Flag::CaseInsensitive)];
        let items = items.map(|kind| ast::FlagsItem { span, kind }).into();
        Ok(Ast::group(ast::Group {
            span,
            kind: ast::GroupKind::NonCapturing(ast::Flags { span, items }),
            ast: Box::new(Ast::class_bracketed(ClassBracketed { span, negated, kind })),
        }))
    }

    /// Returns the characters outside a set that differ only in their case from one in it.
    fn other_cases(&mut self, set: &ClassUnicode) -> Result<ClassUnicode, Refusal> {
        self.spend(RANGES_LARGE / BUILT_PER_UNIT)?;
        let all = cased()?;
        let mut others = all.clone();
        others.intersect(set);
        if others != all {
            let count: usize = others.iter().map(ClassUnicodeRange::len).sum();
            self.spend(count as u64 / FOLDS_PER_UNIT)?;
            others.try_case_fold_simple().map_err(malformed)?;
        }
        others.difference(set);
        Ok(others)
    }
}

/// Returns all characters that have a case.
fn cased() -> Result<ClassUnicode, Refusal> {
    regex_syntax::parse(r"\p{Cased}").map(characters).map_err(malformed)
}

/// Returns the characters of a parsed class.
fn characters(class: Hir) -> ClassUnicode {
    match class.into_kind() {
        HirKind::Class(Class::Unicode(class)) => class,
        HirKind::Literal(one) => {
            let text = String::from_utf8_lossy(&one.0);
            ClassUnicode::new(text.chars().map(|c| ClassUnicodeRange::new(c, c)))
        }
        _ => ClassUnicode::empty(), // a class without characters
    }
}

/// Returns the characters of a named class in the syntax of the regex crates, and whether the item negates it.
fn definition(item: &ClassSetItem, is_folded: bool) -> Option<(&'static str, bool)> {
    use ClassAsciiKind as Name;
    let (name, is_negated) = match item {
        ClassSetItem::Ascii(class) => (class.kind.clone(), class.negated),
        ClassSetItem::Perl(class) => match class.kind {
            ClassPerlKind::Digit => (Name::Digit, class.negated),
            ClassPerlKind::Space => (Name::Space, class.negated),
            ClassPerlKind::Word => (Name::Word, class.negated),
        },
        _ => return None, // it has no name
    };
    let text = match name {
        Name::Upper if !is_folded => r"[\p{Upper}\p{Lt}]",
        Name::Lower if !is_folded => r"[\p{Lower}ǅǈǋǲ]",
        Name::Alpha | Name::Upper | Name::Lower => r"[\p{Alpha}[\d--0-9]]",
        Name::Alnum => r"[\p{Alpha}\d]",
        Name::Word => r"[\p{Alpha}\d_]",
        Name::Digit => "[0-9]",
        Name::Space => r"[\s--[\x85\xa0\u2007\u202f]]",
        Name::Cntrl => r"[\x00-\x1f\x7f-\x9f]",
        Name::Print => r"[^\p{Cn}\p{Cc}\u2028\u2029]",
        Name::Graph => r"[[^\p{Cn}\p{Cc}\s]\xa0\u2007\u202f]",
        Name::Punct => r"[[^\p{Cn}\p{Cc}\s\p{Alpha}\d]\xa0\u2007\u202f]",
        Name::Ascii | Name::Blank | Name::Xdigit => return None,
    };
    Some((text, is_negated))
}

/// Returns the number of items in a class, and an upper bound of its ranges.
fn size(set: &ClassSet) -> Result<(u64, u64), Refusal> {
    match set {
        ClassSet::Item(item) => item_size(item),
        ClassSet::BinaryOp(operation) => Ok(add(size(&operation.lhs)?, size(&operation.rhs)?)),
    }
}

fn item_size(item: &ClassSetItem) -> Result<(u64, u64), Refusal> {
    match item {
        ClassSetItem::Empty(_) | ClassSetItem::Literal(_) | ClassSetItem::Range(_) => Ok((1, 1)),
        ClassSetItem::Ascii(_) | ClassSetItem::Perl(_) => {
            let tables = definition(item, true).map_or(0, |(text, _)| text.matches(r"\p").count());
            Ok((1, RANGES_SMALL + RANGES_LARGE * tables as u64))
        }
        ClassSetItem::Unicode(_) => Err(unknown_escape()),
        ClassSetItem::Bracketed(class) => Ok(add(size(&class.kind)?, (1, 1))),
        ClassSetItem::Union(union) => {
            union.items.iter().try_fold((0, 0), |sum, item| Ok(add(sum, item_size(item)?)))
        }
    }
}

fn add(first: (u64, u64), second: (u64, u64)) -> (u64, u64) {
    (first.0 + second.0, first.1 + second.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_are_folded_as_by_the_library() {
        let classes = r"[a] [^a] [k-s] [^K-S0-9] [ß] [[:xdigit:].] [^[:ascii:]] [\s\S] [a-] [Ā-ſ] [α-ω] [^\d\D]";
        for class in classes.split(' ') {
            for shape in ["#", "(?i)#+", "((?-i)#)#", "(?i:#)|#", "(a(?i)#|#)#"] {
                for is_folded in [false, true] {
                    let pattern = shape.replace('#', class);
                    let mut library = regex_syntax::ParserBuilder::new();
                    let wanted = library.case_insensitive(is_folded).build().parse(&pattern);
                    assert_eq!(parse(&pattern, is_folded, &mut 0).ok(), wanted.ok(), "{pattern}");
                }
            }
        }
    }

    #[test]
    fn only_characters_with_a_case_are_folded() {
        let mut others = cased().unwrap();
        others.negate();
        let before = others.clone();
        others.case_fold_simple();
        assert_eq!(others, before);
    }

    #[test]
    fn the_work_for_classes_is_counted_and_limited() {
        let mut units = 0;
        parse(r"[\w.]+@[\w.]+", true, &mut units).unwrap();
        assert!((1..1_000).contains(&units), "{units}");
        let mut units = limit::CALL_UNITS_MAX - 10;
        assert_eq!(parse(r"[\w.]", false, &mut units), Err(Refusal::TooComplex));
        assert_eq!(parse(r"[\pL]", false, &mut 0), Err(unknown_escape()));
    }
}
