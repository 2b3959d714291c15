//! Sort keys for the collations of ICU. They are never stored, so a new version of ICU cannot break an index.

use icu_collator::Collator;
use icu_collator::options::CollatorOptions;
use icu_locale_core::Locale;
use shardforge_base::error::{SqlError, sqlstate};

use super::registry::Outcome;
use crate::datum::Datum;
use crate::types::bounds::Allowance;

functions!(
    /// Accepts names such as `de-x-icu`, `de_DE.utf8` and `unicode`.
    #[sql(9213 collate(TEXT, TEXT) -> BYTEA, Stable, internal)]
    fn sort_key(value: &str, name: &str) -> Outcome {
        let tag = match name {
            "unicode" => Some("und"),
            _ => name
                .strip_suffix("-x-icu")
                .or_else(|| name.split('.').next().filter(|tag| tag.contains('_'))),
        };
        let locale = tag.and_then(|tag| tag.replace('_', "-").parse::<Locale>().ok());
        let Some(collator) = locale
            .and_then(|locale| Collator::try_new(locale.into(), CollatorOptions::default()).ok())
        else {
            let message = format!("collation \"{name}\" for encoding \"UTF8\" does not exist");
            return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message));
        };
        Allowance::begin().spend(10 + value.len() as u64)?;
        let mut key = Vec::new();
        let Ok(()) = collator.write_sort_key_to(value, &mut key);
        // As in PostgreSQL's deterministic collations, only equal strings have equal keys.
        key.push(0);
        key.extend(value.bytes());
        Ok(Datum::Bytea(key.into()))
    }
);
