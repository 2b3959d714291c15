//! The functions by which the binder applies a collation.

use icu_normalizer::DecomposingNormalizer;

use super::hook::BindHook;
use super::registry::{FunctionDef, Outcome, call_id, text};
use crate::collation::{row_of, sort_key};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::bounds::WorkBudget;
use crate::types::case::upper_letter;
use shardforge_base::error::SqlError;

const LOWER: u32 = 870;
const UPPER: u32 = 871;

functions!(
    #[sql(9213 collate(ANY, ANY) -> ANY, Immutable, internal)]
    fn key(value: &Datum, rule: &Datum) -> Outcome {
        sort_key(value, rule, &WorkBudget::begin())
    }

    /// It only occurs in expressions that are printed.
    #[sql(9572 system_column(ANY, ANY) -> ANY, Immutable, lax, internal)]
    fn printed(function: &FunctionDef) -> Outcome {
        Err(SqlError::unsupported(function.name))
    }

    #[sql(9340 with_key(ANY, ANY) -> RECORD, Immutable, internal)]
    fn with_key(value: &Datum, rule: &Datum) -> Outcome {
        Ok(row_of(vec![key(value, rule)?, value.clone()]))
    }

    /// The binder replaces the argument of `pg_collation_for` by the name of its collation.
    #[sql(9341 first(ANY, ANY) -> ANY, Immutable, internal)]
    #[sql(3162 pg_collation_for(ANY) -> TEXT, Stable, lax, bind(BindHook::CollationName))]
    fn first(value: &Datum) -> Outcome {
        Ok(value.clone())
    }

    /// Only the letters of ASCII are letters in the locale C.
    #[sql(9349 ascii_case(TEXT, OID) -> TEXT, Immutable, internal)]
    fn ascii_case(value: &str, function: u32) -> Outcome {
        // `function` is the OID of `upper`, `lower` or `initcap`.
        if function == UPPER {
            return text(value.to_ascii_uppercase());
        }
        let mut out = value.to_ascii_lowercase();
        if function != LOWER {
            WorkBudget::begin().spend(value.len() as u64 / 16)?;
            let mut is_inside = false;
            for (at, byte) in value.bytes().enumerate() {
                if !is_inside && byte.is_ascii() {
                    out[at..=at].make_ascii_uppercase();
                }
                is_inside = byte.is_ascii_alphanumeric();
            }
        }
        text(out)
    }

    /// Greek capitals have no accents, except for the word `ή`. A dialytika keeps two vowels apart in the place of an accent.
    #[sql(9344 without_greek_accents(TEXT) -> TEXT, Immutable, internal)]
    fn without_greek_accents(value: &str) -> Outcome {
        WorkBudget::begin().spend(value.len() as u64)?;
        let is_mark = |c: char| matches!(c, '\u{300}'..='\u{36f}');
        let mut out = String::new();
        let mut follows_accent = false;
        let mut rest = value;
        while let Some(first) = rest.chars().next() {
            // Take one character with its combining marks.
            let after = rest[first.len_utf8()..].trim_start_matches(is_mark);
            let whole = &rest[..rest.len() - after.len()];
            rest = after;
            if !first.is_alphabetic()
                || !matches!(first, '\u{370}'..='\u{3ff}' | '\u{1f00}'..='\u{1fff}')
            {
                out.push_str(whole);
                follows_accent = false;
                continue;
            }

            // Keep the letter, its dialytika and its subscript iota.
            let parts = DecomposingNormalizer::new_nfd().normalize(whole);
            let letter = upper_letter(parts.chars().next().unwrap_or(first));
            let has_accent = parts.contains(['\u{300}', '\u{301}', '\u{342}']);
            let has_iota = parts.contains('\u{345}');
            let is_apart = follows_accent || parts.contains('\u{308}');
            let is_word =
                !out.ends_with(char::is_alphabetic) && !rest.starts_with(char::is_alphabetic);
            out.push(match letter {
                'Η' if has_accent && is_word && !has_iota => 'Ή',
                'Ι' if is_apart => 'Ϊ',
                'Υ' if is_apart => 'Ϋ',
                _ => letter, // loses its marks
            });
            out.extend(has_iota.then_some('Ι'));
            follows_accent = has_accent
                && "ΑΕΗΙΟΥΩ".contains(letter)
                && !(is_apart && matches!(letter, 'Ι' | 'Υ'));
        }
        text(out)
    }

    /// ICU can change the number of characters, and the C library cannot. Turkic languages have an i with and one without a dot.
    #[sql(9342 change_case(TEXT, OID, BOOL, BOOL) -> TEXT, Immutable, internal)]
    fn change_case(
        value: &str,
        function: u32,
        is_icu: bool,
        is_turkic: bool,
        context: &EvalContext<'_>,
    ) -> Outcome {
        let budget = WorkBudget::begin();
        let convert = |part: &str, function: u32| {
            budget.spend(1 + part.len() as u64 / 4)?;
            let part = match function {
                UPPER if is_turkic => part.replace('i', "İ"),
                LOWER if is_turkic => part.replace('I', "ı").replace('İ', "i"),
                _ => part.to_owned(),
            };
            match function {
                UPPER if is_icu => text(part.to_uppercase()),
                LOWER if is_icu => text(part.to_lowercase()),
                _ => call_id(function, &[Datum::text(&part)], context),
            }
        };
        if matches!(function, LOWER | UPPER) {
            return convert(value, function);
        }
        // The remaining OID is that of `initcap`. With ICU, these signs do not end a word, so `it's` becomes `It's`.
        let is_joining = |c: char| is_icu && "'’._".contains(c);
        let mut out = String::new();
        for word in value.split_inclusive(|c: char| !c.is_alphanumeric() && !is_joining(c)) {
            let start = word.char_indices().find(|(_, c)| c.is_alphanumeric());
            let (first, rest) = word.split_at(start.map_or(0, |(at, c)| at + c.len_utf8()));
            out.push_str(convert(first, UPPER)?.get()?);
            out.push_str(convert(rest, LOWER)?.get()?);
        }
        text(out)
    }
);
