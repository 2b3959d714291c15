//! Sort keys for the collations of ICU. Values compare in a collation as their keys compare by bytes.
//!
//! A *rule* is a value that describes a key. For a string it is the result of [`string_rule`]. For `jsonb` it is that of its strings. For an array it is the rule of the
//! elements. For a row it is a row of rules. NULL keeps the value. See `docs/decisions/0940-collations.md`.

use std::cell::RefCell;
use std::sync::Arc;

use icu_collator::options::{AlternateHandling, CaseLevel, CollatorOptions, MaxVariable, Strength};
use icu_collator::{Collator, CollatorBorrowed};
use icu_locale_core::Locale;
use icu_properties::CodePointMapData;
use icu_properties::props::{GeneralCategory, GeneralCategoryGroup};

use crate::datum::Datum;
use crate::types::DataType;
use crate::types::bounds::{ArrayBuilder, WorkBudget, check_size};
use crate::types::json;
use crate::types::record::{Record, RowType};
use shardforge_base::error::{SqlError, sqlstate};

/// The versions of the crates `icu_collator`, `icu_collator_data` and `icu_normalizer_data`. Others may give other keys.
pub const COLLATOR_VERSION: &str = "2.4.1/2.4.0/2.4.0";

/// The settings of a locale: the key in BCP 47, the older name, and the values. An empty list accepts all.
const SETTINGS: [(&str, &str, &[&str]); 9] = [
    ("co", "collation", &[]),
    ("ka", "colalternate", &["noignore", "shifted"]),
    ("kb", "colbackwards", &["true", "false"]),
    ("kc", "colcaselevel", &["true", "false"]),
    ("kf", "colcasefirst", &["upper", "lower", "false"]),
    ("kk", "colnormalization", &["true", "false"]),
    ("kn", "colnumeric", &["true", "false"]),
    ("ks", "colstrength", &["level1", "level2", "level3", "level4", "identic"]),
    ("kv", "maxvariable", &["space", "punct", "symbol", "currency"]),
];

/// Other names of values, each with that in BCP 47.
#[rustfmt::skip]
const SYNONYMS: [(&str, &str); 12] = [
    ("", "true"), ("yes", "true"), ("no", "false"), ("primary", "level1"), ("secondary", "level2"), ("tertiary", "level3"),
    ("quaternary", "level4"), ("identical", "identic"), ("non-ignorable", "noignore"), ("phonebook", "phonebk"),
    ("traditional", "trad"), ("dictionary", "dict"),
];

/// The rule for the order of `oidvector`: a shorter value comes first.
pub const SHORTER_FIRST: Datum = Datum::Bool(true);

const LOCALE_BYTES_MAX: usize = 255;
/// Comparisons of two combining marks in one unit of work.
const MARK_PAIRS_PER_UNIT: u64 = 8;

thread_local! {
    /// The last collator, with its tag.
    static LAST: RefCell<Option<(String, CollatorBorrowed<'static>)>> = const { RefCell::new(None) };
}

fn invalid_locale(locale: &str) -> SqlError {
    let message =
        format!("could not open collator for locale \"{locale}\": U_ILLEGAL_ARGUMENT_ERROR");
    SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
}

/// Converts a locale of ICU, such as `de-u-ks-level2` or `de@colStrength=secondary`, to a tag with a value for each setting.
/// An unknown language has the root order, as in ICU.
///
/// # Errors
///
/// 22023 for a wrong value, and 0A000 for a setting that the library lacks.
pub fn language_tag(locale: &str) -> Result<String, SqlError> {
    if LOCALE_BYTES_MAX < locale.len() {
        return Err(invalid_locale("..."));
    }

    // Split the locale into its language and its settings, which follow `@` or `-u-`.
    let lower = locale.to_ascii_lowercase().replace('_', "-");
    let (tag, older) = lower.split_once('@').unwrap_or((&lower, ""));
    let (language, newer) = tag.trim_end_matches("-x-icu").split_once("-u-").unwrap_or((tag, ""));
    let mut given = Vec::from_iter(older.split(';').filter_map(|setting| setting.split_once('=')));
    let mut words = newer.split_terminator('-').peekable();
    while let Some(key) = words.next() {
        given.push((key, words.next_if(|word| 2 < word.len()).unwrap_or("")));
    }
    let parsed =
        language.split('.').next().and_then(|identifier| identifier.parse::<Locale>().ok());
    let mut language =
        parsed.map_or("und".to_owned(), |parsed_locale| parsed_locale.id.to_string());
    let mut settings = String::new();

    // Check each setting, and convert it to its short key and value.
    for (name, value) in given {
        let value =
            SYNONYMS.iter().find(|synonym| synonym.0 == value).map_or(value, |synonym| synonym.1);
        match SETTINGS.iter().find(|setting| setting.0 == name || setting.1 == name) {
            Some((.., all)) if !all.is_empty() && !all.contains(&value) => {
                return Err(invalid_locale(locale));
            }
            // Canadian French is the root order with this setting. The library has no other way to it.
            Some(("kb", ..)) if matches!(&*language, "und" | "en" | "fr" | "fr-CA") => {
                language = if value == "true" { "fr-CA" } else { "und" }.to_owned();
            }
            Some(("kb", ..)) | None => {
                return Err(SqlError::unsupported(format!(
                    "the setting \"{name}\" of this locale"
                )));
            }
            Some((key, ..)) => settings.extend(["-", key, "-", value]),
        }
    }

    // The library must have a collator for the tag.
    let tag = if settings.is_empty() { language } else { format!("{language}-u{settings}") };
    collator(&tag).map(|_| tag.clone()).ok_or_else(|| invalid_locale(locale))
}

fn collator(tag: &str) -> Option<CollatorBorrowed<'static>> {
    let mut options = CollatorOptions::default();
    let words = Vec::from_iter(tag.split('-').skip_while(|word| *word != "u").skip(1));
    for setting in words.chunks(2) {
        match setting {
            ["ks", "level1"] => options.strength = Some(Strength::Primary),
            ["ks", "level2"] => options.strength = Some(Strength::Secondary),
            ["ks", "level4"] => options.strength = Some(Strength::Quaternary),
            ["ks", "identic"] => options.strength = Some(Strength::Identical),
            ["ka", "shifted"] => options.alternate_handling = Some(AlternateHandling::Shifted),
            ["ka", "noignore"] => {
                options.alternate_handling = Some(AlternateHandling::NonIgnorable)
            }
            ["kc", "true"] => options.case_level = Some(CaseLevel::On),
            ["kv", "space"] => options.max_variable = Some(MaxVariable::Space),
            ["kv", "symbol"] => options.max_variable = Some(MaxVariable::Symbol),
            ["kv", "currency"] => options.max_variable = Some(MaxVariable::Currency),
            _ => {} // a default, or a setting that the library reads from the locale
        }
    }
    Collator::try_new(tag.parse::<Locale>().ok()?.into(), options).ok()
}

/// Returns the rule for strings. Only equal strings have equal keys if it is deterministic.
pub fn string_rule(tag: &str, is_deterministic: bool) -> String {
    [if is_deterministic { "" } else { "~" }, tag].concat()
}

/// Returns the type of the keys for values of a type.
pub fn key_type(ty: &DataType, rule: &Datum) -> DataType {
    match (ty, rule) {
        (_, Datum::Null) | (DataType::OidVector | DataType::Jsonb, _) => ty.clone(),
        (DataType::Array(element), _) => DataType::array_of(key_type(element, rule)),
        (DataType::Row(row), Datum::Record(rules)) => DataType::Row(key_row(row, rules)),
        _ => DataType::Text,
    }
}

fn key_row(row: &RowType, rules: &Record) -> Arc<RowType> {
    unnamed_row(row.types().zip(&rules.values).map(|(ty, rule)| key_type(ty, rule)).collect())
}

/// Returns a row type whose fields have no names.
pub fn unnamed_row(types: Vec<DataType>) -> Arc<RowType> {
    Arc::new(RowType::new(types.into_iter().map(|ty| (String::new(), ty)).collect()))
}

/// Returns a row with these values.
pub fn row_of(values: Vec<Datum>) -> Datum {
    Record::datum(&unnamed_row(values.iter().map(Datum::natural_type).collect()), values)
}

/// Returns the key of a value. The depth of the recursion is that of its type.
///
/// # Errors
///
/// 54000 or 54001 if the value is too long.
pub fn sort_key(value: &Datum, rule: &Datum, budget: &WorkBudget) -> Result<Datum, SqlError> {
    match (value, rule) {
        (Datum::Null, _) | (_, Datum::Null) => Ok(value.clone()),
        (Datum::Array(array), Datum::Bool(_)) if array.element == DataType::Oid => {
            let length = [Datum::Oid(array.items.len() as u32)];
            Ok(Datum::array(DataType::Oid, [&length[..], &array.items[..]].concat()))
        }
        (Datum::Array(array), _) => {
            let mut keys = ArrayBuilder::default();
            array.items.iter().try_for_each(|item| keys.push(sort_key(item, rule, budget)?))?;
            Ok(array.with_items(key_type(&array.element, rule), keys.into_items()))
        }
        (Datum::Record(row), Datum::Record(rules)) => {
            let keys = row
                .values
                .iter()
                .zip(&rules.values)
                .map(|(field, rule)| sort_key(field, rule, budget));
            Ok(Record::datum(&key_row(&row.ty, rules), keys.collect::<Result<_, _>>()?))
        }
        (Datum::Compound(citext), _) => sort_key(&citext.compared()[0], rule, budget),
        (Datum::Json(text), _) => json_key(text, rule.get()?, budget),
        _ => string_key(value.get()?, rule.get()?, budget),
    }
}

/// Replaces each string in the text of a `jsonb` value by its key. The members of objects keep their order.
fn json_key(mut rest: &str, rule: &str, budget: &WorkBudget) -> Result<Datum, SqlError> {
    let mut out = String::new();
    while let Some(start) = rest.find('"') {
        let end = start + json::string_len(&rest.as_bytes()[start..]);
        let string = json::scalar_text(&rest[start..end])?.unwrap_or_default();
        out.push_str(&rest[..start]);
        json::quote(&mut out, string_key(&string, rule, budget)?.get()?);
        check_size(out.len())?;
        rest = &rest[end..];
    }
    Ok(Datum::Json((out + rest).into()))
}

/// Counts the pairs within each run of combining marks.
fn mark_pairs(value: &str) -> u64 {
    let categories = CodePointMapData::<GeneralCategory>::new();
    let mut run = 0;
    let mut pairs = 0;
    for c in value.chars() {
        // The halfwidth sound marks of Japanese are letters, but a collation treats them as marks.
        if !c.is_ascii() && GeneralCategoryGroup::Mark.contains(categories.get(c))
            || matches!(c, '\u{ff9e}' | '\u{ff9f}')
        {
            pairs += run;
            run += 1;
        } else {
            run = 0;
        }
    }
    pairs
}

/// The key is text, so that an index can store it in place of its string.
fn string_key(value: &str, rule: &str, budget: &WorkBudget) -> Result<Datum, SqlError> {
    budget.spend(10 + value.len() as u64 + mark_pairs(value) / MARK_PAIRS_PER_UNIT)?;
    let tag = rule.trim_start_matches('~');
    let mut bytes = Vec::new();
    LAST.with_borrow_mut(|last| {
        if last.as_ref().is_none_or(|cached| cached.0 != tag) {
            *last = collator(tag).map(|new_collator| (tag.to_owned(), new_collator));
        }
        let Ok(()) = last
            .as_ref()
            .ok_or_else(|| invalid_locale(tag))?
            .1
            .write_sort_key_to(value, &mut bytes);
        check_size(2 * bytes.len())
    })?;
    let mut key = String::with_capacity(2 * bytes.len() + 1 + value.len());
    key.extend(
        bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).map(|half| char::from(b'a' + half)),
    );
    if tag == rule {
        key.extend([" ", value]);
    }
    Ok(Datum::Text(key.into()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_version_is_that_of_the_libraries() {
        let version = |name: &str| {
            let start = format!("name = \"{name}\"\nversion = \"");
            include_str!("../../../Cargo.lock")
                .split_once(&start)
                .unwrap()
                .1
                .split('"')
                .next()
                .unwrap()
        };
        let all = ["icu_collator", "icu_collator_data", "icu_normalizer_data"].map(version);
        assert_eq!(all.join("/"), super::COLLATOR_VERSION, "see decision 0940 before an update");
    }
}
