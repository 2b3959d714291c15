//! The locale of a new database. See `docs/decisions/0940-collations.md`.
//!
//! # Source
//!
//! PostgreSQL 15, CREATE DATABASE.

use crate::types::collation::library_tag;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::StorageOption;
use shardforge_planner::catalog::collation::CollationDefinition;
use shardforge_planner::catalog::descriptor::DatabaseDescriptor;
use shardforge_value::collation::language_tag;

/// The options of CREATE DATABASE that [`set`] reads.
pub(crate) const OPTIONS: [&str; 5] =
    ["locale", "lc_collate", "lc_ctype", "locale_provider", "icu_locale"];
/// The locale of a database that names none.
const USUAL: &str = "C.UTF-8";

/// Gives a database the locales of its options. Its template decides the others.
///
/// # Errors
///
/// 42809 for an unknown locale, and 22023 if the options conflict with each other or with the template.
pub(crate) fn set(
    database: &mut DatabaseDescriptor,
    options: &[StorageOption],
    template: Option<&DatabaseDescriptor>,
) -> Result<(), SqlError> {
    let given = |key: &str| {
        let found = options.iter().find(|option| option.name.text == key)?.value.as_deref();
        found.filter(|value| !value.is_empty() && !value.eq_ignore_ascii_case("default"))
    };
    let invalid = |message: &str| SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message);

    // Each locale comes from its own option, from LOCALE, from the template, or is the default, in this order.
    let mut locales = <[String; 2]>::default();
    let mut tags = [None, None];
    for (at, key) in ["lc_collate", "lc_ctype"].into_iter().enumerate() {
        let inherited = template.and_then(|template| template.locales[at].as_deref());
        let name = given(key).or(given("locale")).or(inherited).unwrap_or(USUAL);
        tags[at] = library_tag(name).filter(|_| !name.ends_with("-x-icu")).ok_or_else(|| {
            SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("invalid locale name: \"{name}\""))
        })?;
        locales[at] = name.replace("POSIX", "C");
    }
    database.locales = locales.clone().map(|locale| (locale != USUAL).then_some(locale));

    // Without an option, the provider is that of the template.
    let inherited = template.and_then(icu_locale);
    let is_icu = match given("locale_provider").map(str::to_ascii_lowercase).as_deref() {
        None => inherited.is_some(),
        Some("icu") => true,
        Some("libc") => false,
        Some(other) => {
            let message = format!("unrecognized locale provider: {other}");
            return Err(SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message));
        }
    };

    // The order of strings follows the ICU locale, or else LC_COLLATE.
    let [mut tag, _] = tags;
    if is_icu {
        let name = given("icu_locale").or(inherited);
        let name = name.ok_or_else(|| invalid("ICU locale must be specified"))?;
        (tag, locales) = (Some(language_tag(name)?), [name; 2].map(String::from));
    } else if given("icu_locale").is_some() {
        let message = "ICU locale cannot be specified unless locale provider is ICU";
        return Err(SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message));
    }
    database.collation = tag.is_some().then_some(CollationDefinition {
        is_icu,
        locales,
        tag,
        is_deterministic: true,
    });

    // Only `template0` can be copied with other locales.
    template
        .filter(|template| template.name != "template0")
        .map_or(Ok(()), |template| check(database, template))
}

fn icu_locale(database: &DatabaseDescriptor) -> Option<&str> {
    database
        .collation
        .as_ref()
        .filter(|collation| collation.is_icu)
        .map(|collation| &*collation.locales[0])
}

/// Returns the settings that a copy must keep, with their names in messages.
fn settings(database: &DatabaseDescriptor) -> [(&str, &str); 4] {
    let [order, classes] =
        database.locales.each_ref().map(|locale| locale.as_deref().unwrap_or(USUAL));
    let icu = icu_locale(database);
    let provider = if icu.is_some() { "icu" } else { "libc" };
    [
        ("collation", order),
        ("LC_CTYPE", classes),
        ("locale provider", provider),
        ("ICU locale", icu.unwrap_or_default()),
    ]
}

/// Fails with 22023 if a database has another locale than its template.
fn check(new: &DatabaseDescriptor, template: &DatabaseDescriptor) -> Result<(), SqlError> {
    let mut both = settings(new).into_iter().zip(settings(template));
    let Some(((kind, new_value), (_, other))) = both.find(|(new_value, other)| new_value != other)
    else {
        return Ok(());
    };
    let verb =
        if kind == "locale provider" { "does not match" } else { "is incompatible with the" };
    let message =
        format!("new {kind} ({new_value}) {verb} {kind} of the template database ({other})");
    let hint =
        format!("Use the same {kind} as in the template database, or use template0 as template.");
    Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message).hint(hint))
}
