//! The built-in collations and those of users. See `docs/decisions/0940-collations.md`.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use serde::{Deserialize, Serialize};

use super::defined::DefinedObject;
use super::descriptor::{IndexDescriptor, TableDescriptor};
use super::lookup::CatalogScope;
use super::objects::TypeShape;
use super::snapshot::{Catalog, PG_CATALOG};
use super::system_table::{Descriptor, SystemTable};
use shardforge_base::codec::is_default;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::format::{self, Format};
use shardforge_base::identifier::quote_ident;
use shardforge_base::key::Key;
use shardforge_parser::ast::ObjectName;
use shardforge_value::collation::{COLLATOR_VERSION, sort_key, string_rule};
use shardforge_value::datum::Datum;
use shardforge_value::types::bounds::WorkBudget;
use shardforge_value::types::record::RowType;

/// The collation of a value. `None` stands for the default, and for a type without collations.
pub type Collation = Option<Arc<Derivation>>;

/// Where a collation comes from. The first field has OIDs.
#[derive(Debug, Eq, PartialEq)]
pub enum Derivation {
    /// From a column or a domain.
    Implicit(u32),
    /// From the COLLATE at a position.
    Explicit(u32, u32),
    /// From two implicit ones that differ. The position is that of the second, or 0 outside of its query.
    Conflict([u32; 2], u32),
    /// The value is a row or an array of rows, and each field has its own.
    Fields(Vec<Collation>),
}

/// The OID of the collation `default`.
pub const DEFAULT_COLLATION: u32 = 100;
/// The OID of the collation `"C"`.
pub const C_COLLATION: u32 = 950;
/// The OID of `und-x-icu`. Collations below it sort by bytes.
pub const FIRST_LOCALE: u32 = 12_343;

/// The locales with built-in collations. Their order determines stored OIDs, so a further one must be last.
const LOCALES: &str = "und af am ar as az be bg bn bo br bs bs-Cyrl ca ceb chr cs cy da de dsb dz ee el en eo es et eu fa ff fi fil \
    fo fr fy ga gd gl gu ha haw he hi hr hsb hu hy id ig is it ja ka kk kl km kn ko kok ku ky lb lkt ln lo lt lv mk ml mn mr ms mt my nb ne nl \
    nn no om or pa pl ps pt ro ru sa se si sk sl smn so sq sr sr-Latn sv sw ta te th tk to tr ug uk ur uz vi wae wo xh yi yo zh zh-Hans \
    zh-Hant zu cs-CZ da-DK de-AT de-CH de-DE el-GR en-AU en-CA en-GB en-US es-ES es-MX fa-AF fi-FI fr-CA fr-FR hu-HU it-IT ja-JP ko-KR \
    nb-NO nl-NL pl-PL pt-BR pt-PT ru-RU sv-SE tr-TR uk-UA zh-CN zh-HK zh-TW";

/// A collation of a user.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CollationDescriptor {
    /// Its number.
    pub oid: u32,
    /// The OID of its database.
    pub database: u32,
    /// Its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// The OID of its owner.
    pub owner: u32,
    /// What it does.
    pub definition: CollationDefinition,
}

impl Descriptor for CollationDescriptor {
    const TABLE: SystemTable = SystemTable::Collations;
    const FORMAT: Format = format::COLLATION;
    crate::named_codec!();

    fn key(&self) -> Key {
        Self::TABLE.key_in(self.database, &[&self.schema, &self.name])
    }
}

/// What a collation does.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CollationDefinition {
    /// Whether its provider is `icu` and not `libc`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_icu: bool,
    /// `LC_COLLATE` and `LC_CTYPE` as they were given. For ICU both are the locale.
    pub locales: [String; 2],
    /// The tag of its order. With `None`, strings sort by their bytes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tag: Option<String>,
    /// Whether only strings with the same bytes are equal.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_deterministic: bool,
}

impl CollationDefinition {
    /// Returns the rule for the keys that decide equality, or `None` if the bytes do.
    pub fn equality_rule(&self) -> Option<String> {
        self.tag.as_ref().filter(|_| !self.is_deterministic).map(|tag| string_rule(tag, false))
    }

    /// Whether the capital of `i` has a dot.
    pub fn is_turkic(&self) -> bool {
        matches!(self.language(), "tr" | "az")
    }

    /// Returns the code of the language that decides the case of letters, such as `de`.
    pub(crate) fn language(&self) -> &str {
        self.locales[1].split(['-', '_', '@']).next().unwrap_or_default()
    }
}

/// The names and definitions of the built-in collations, by their OIDs.
pub static BUILT_IN_COLLATIONS: LazyLock<BTreeMap<u32, (String, CollationDefinition)>> =
    LazyLock::new(|| {
        let entry = |name: &str, locale: &str, tag: Option<&str>| {
            let is_icu = name.ends_with("-x-icu");
            let locales = [locale; 2].map(String::from);
            let tag = tag.map(String::from);
            (name.to_owned(), CollationDefinition { is_icu, locales, tag, is_deterministic: true })
        };
        let plain = [
            (DEFAULT_COLLATION, "default"),
            (C_COLLATION, "C"),
            (951, "POSIX"),
            (12_341, "C.utf8"),
            (12_342, "C.UTF-8"),
        ];
        let mut all = BTreeMap::from(plain.map(|(oid, name)| (oid, entry(name, name, None))));
        all.insert(12_340, entry("ucs_basic", "C", None));
        for (tag, oid) in LOCALES.split(' ').zip((FIRST_LOCALE..).step_by(3)) {
            all.insert(oid, entry(&format!("{tag}-x-icu"), tag, Some(tag)));
            if tag.ends_with(char::is_uppercase) {
                let locale = tag.replace('-', "_") + ".utf8";
                all.insert(oid + 1, entry(&locale[..tag.len()], &locale, Some(tag)));
                all.insert(oid + 2, entry(&locale, &locale, Some(tag)));
            }
        }
        all
    });

fn listed(name: &str) -> Option<u32> {
    shardforge_base::budget::search(BUILT_IN_COLLATIONS.len());
    BUILT_IN_COLLATIONS.iter().find(|(_, entry)| entry.0 == name).map(|(oid, _)| *oid)
}

/// Returns the built-in collation with a name. A region without its own collation has that of its language.
pub fn built_in_collation(name: &str) -> Option<u32> {
    let plain = name.trim_end_matches(".utf8").trim_end_matches(".UTF-8");
    listed(name).or_else(|| listed(if name == "unicode" { "und-x-icu" } else { plain })).or_else(
        || {
            let (language, region) = name
                .strip_suffix("-x-icu")
                .map_or(plain.split_once('_'), |tag| tag.rsplit_once('-'))?;
            let is_region = region.len() <= 4
                && region.starts_with(|c: char| c.is_ascii_uppercase() || c.is_ascii_digit());
            let of = |language: &str| listed(&format!("{language}-x-icu")).filter(|_| is_region);
            of(language).or_else(|| of(language.split_once('-')?.0))
        },
    )
}

/// How the entries of an index depend on collations.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IndexCollation {
    /// The rules of the keys with a nondeterministic collation, by position. Entries contain their sort keys.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rules: BTreeMap<usize, String>,
    /// The version of the library, if it has computed keys, expressions or the predicate.
    #[serde(default, skip_serializing_if = "is_default")]
    pub version: Option<String>,
}

impl IndexCollation {
    /// Whether this program could compute other entries. It then neither reads nor writes the index.
    pub fn is_stale(&self) -> bool {
        self.version.as_ref().is_some_and(|version| version != COLLATOR_VERSION)
    }

    /// Records that this program computes all entries.
    pub fn renew(&mut self) {
        self.version = self.version.take().map(|_| COLLATOR_VERSION.to_owned());
    }
}

impl IndexDescriptor {
    /// Converts the values of its first keys to those in its entries.
    ///
    /// # Errors
    ///
    /// 55000 if the index is stale, and those of [`sort_key`].
    pub fn collate(&self, values: &mut [Datum]) -> Result<(), SqlError> {
        self.check_collation()?;
        for (at, rule) in self.options.collation.rules.range(..values.len()) {
            values[*at] = sort_key(&values[*at], &Datum::text(rule), &WorkBudget::begin())?;
        }
        Ok(())
    }

    /// Checks that this program can compute its entries.
    ///
    /// # Errors
    ///
    /// 55000 if the index is stale.
    #[inline]
    pub fn check_collation(&self) -> Result<(), SqlError> {
        if !self.options.collation.is_stale() {
            return Ok(());
        }
        let message =
            format!("index \"{}\" was built with another version of the collations", self.name);
        Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint("Use REINDEX."))
    }
}

impl Catalog {
    /// Returns the default collation of a database, unless that is the order of bytes.
    pub fn default_collation(&self, database: u32) -> Option<&CollationDefinition> {
        self.default_collations.get(&database).map(|collation| &**collation)
    }

    /// Whether only the letters of ASCII have a case in a collation. `None` stands for the default.
    pub fn has_ascii_case(&self, oid: Option<u32>) -> bool {
        oid.and_then(|oid| self.collation(oid)).is_some_and(|(_, definition)| {
            !definition.is_icu && matches!(&*definition.locales[1], "C" | "POSIX")
        })
    }

    /// Returns [`CollationDefinition::equality_rule`] for a collation. `None` stands for the default.
    pub fn equality_rule(&self, oid: Option<u32>) -> Option<String> {
        self.collation(oid?)?.1.equality_rule()
    }

    /// Returns the name and the definition of a collation.
    pub fn collation(&self, oid: u32) -> Option<(&str, &CollationDefinition)> {
        match self.defined::<CollationDescriptor>(oid) {
            Some(collation) => Some((collation.name.as_str(), &collation.definition)),
            None => BUILT_IN_COLLATIONS.get(&oid).map(|entry| (entry.0.as_str(), &entry.1)),
        }
    }

    /// Returns the name of a collation for messages. `None` stands for the default.
    pub fn collation_name(&self, oid: Option<u32>) -> &str {
        oid.and_then(|oid| self.collation(oid)).map_or("default", |collation| collation.0)
    }

    /// Returns the OID of the collation of the field at a position, unless it is the default.
    pub fn field_collation(&self, row: &RowType, at: usize) -> Option<u32> {
        if let Some(table) = self.table_by_oid(row.oid) {
            return table.columns.get(at)?.tuning.collation;
        } else if let Some(view) = self.view_by_oid(row.oid) {
            return view.settings.collations.get(&at).copied();
        }
        let declared_collation = self
            .types
            .get(&row.oid)
            .and_then(|user_type| user_type.descriptor.field_rules.get(at)?.collation);
        declared_collation.or_else(|| self.domain_collation(row.rules_at(at).domain))
    }

    /// Returns the collation of a domain or of its arrays, unless it is the default.
    pub fn domain_collation(&self, domain: Option<u32>) -> Option<u32> {
        let TypeShape::Domain(domain_definition) = &self.type_by_oid(domain?)?.descriptor.shape
        else {
            return None;
        };
        domain_definition.collation
    }
}

/// Returns the error 42704.
pub fn missing_collation(name: &ObjectName) -> SqlError {
    let message = format!("collation \"{name}\" for encoding \"UTF8\" does not exist");
    SqlError::new(sqlstate::UNDEFINED_OBJECT, message)
}

impl CatalogScope<'_> {
    /// Returns the OID of the collation with a name, or `None` if there is none.
    pub fn find_collation(self, name: &ObjectName) -> Option<u32> {
        let built_in = name
            .schema()
            .is_none_or(|schema| schema.text == PG_CATALOG)
            .then_some(&*name.name().text);
        built_in
            .and_then(listed)
            .or_else(|| Some(self.named::<CollationDescriptor>(name)?.oid))
            .or_else(|| built_in.and_then(built_in_collation))
    }

    /// Returns the OID of the collation with a name.
    ///
    /// # Errors
    ///
    /// 42704 if there is none.
    pub fn collation(self, name: &ObjectName) -> Result<u32, SqlError> {
        self.find_collation(name).ok_or_else(|| missing_collation(name))
    }

    /// Returns the name by which the session finds a collation.
    pub fn shown_collation(self, oid: u32) -> Option<String> {
        let (name, _) = self.catalog.collation(oid)?;
        let Some(collation) = self.catalog.defined::<CollationDescriptor>(oid) else {
            return Some(quote_ident(name));
        };
        Some(self.shown_unless_hidden(collation.summary(), |name| self.find_collation(name)))
    }
}

impl TableDescriptor {
    /// Returns the OIDs of the collations of its columns and keys.
    pub fn collations(&self) -> impl Iterator<Item = u32> {
        let keys = self
            .indexes
            .iter()
            .chain(self.partitioning.iter().map(|partitioning| &partitioning.key));
        let of_keys = keys.flat_map(|index| index.options.tuning.collations.values().copied());
        self.columns.iter().filter_map(|column| column.tuning.collation).chain(of_keys)
    }
}
