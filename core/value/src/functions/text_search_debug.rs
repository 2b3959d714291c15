//! Functions that show the results of the parser and of the dictionaries of full text search.

use shardforge_base::error::{SqlError, sqlstate};

use super::registry::{Outcome, SetOutcome};
use super::unaccent::unaccent;
use crate::datum::Datum;
use crate::search::configuration::{TextConfiguration, check_length};
use crate::search::tokens::{TokenClass, tokens};
use crate::types::DataType;
use crate::types::compound::Compound;
use crate::types::type_table::oid;

const DEFAULT_PARSER: i64 = 3722;

/// The alias and the description of each [`TokenClass`].
const CLASSES: [[&str; 2]; 23] = [
    ["asciiword", "Word, all ASCII"],
    ["word", "Word, all letters"],
    ["numword", "Word, letters and digits"],
    ["email", "Email address"],
    ["url", "URL"],
    ["host", "Host"],
    ["sfloat", "Scientific notation"],
    ["version", "Version number"],
    ["hword_numpart", "Hyphenated word part, letters and digits"],
    ["hword_part", "Hyphenated word part, all letters"],
    ["hword_asciipart", "Hyphenated word part, all ASCII"],
    ["blank", "Space symbols"],
    ["tag", "XML tag"],
    ["protocol", "Protocol head"],
    ["numhword", "Hyphenated word, letters and digits"],
    ["asciihword", "Hyphenated word, all ASCII"],
    ["hword", "Hyphenated word, all letters"],
    ["url_path", "URL path"],
    ["file", "File or path name"],
    ["float", "Decimal notation"],
    ["int", "Signed integer"],
    ["uint", "Unsigned integer"],
    ["entity", "XML entity"],
];

functions!(
    #[sql(3713 ts_token_type(OID) -> RECORD {tokid: INT4, alias: TEXT, description: TEXT}, Immutable)]
    #[sql(3714 ts_token_type(TEXT) -> RECORD {tokid: INT4, alias: TEXT, description: TEXT}, Stable)]
    fn ts_token_type(parser: &Datum) -> SetOutcome {
        check_parser(parser)?;
        Ok(Box::new((1..).zip(CLASSES).map(|(id, [alias, description])| {
            Ok(vec![Datum::Int4(id), Datum::text(alias), Datum::text(description)])
        })))
    }

    #[sql(3715 ts_parse(OID, TEXT) -> RECORD {tokid: INT4, token: TEXT}, Immutable)]
    #[sql(3716 ts_parse(TEXT, TEXT) -> RECORD {tokid: INT4, token: TEXT}, Stable)]
    fn ts_parse(parser: &Datum, text: &str) -> SetOutcome {
        check_parser(parser)?;
        Ok(Box::new(
            owned_tokens(text)?
                .into_iter()
                .map(|(class, token)| Ok(vec![Datum::Int4(class as i32), token])),
        ))
    }

    #[sql(6183 ts_debug(REGCONFIG, TEXT) -> RECORD {alias: TEXT, description: TEXT, token: TEXT, dictionaries: REGDICTIONARY_ARRAY, dictionary: REGDICTIONARY, lexemes: TEXT_ARRAY}, Stable)]
    #[sql(6184 ts_debug(TEXT) -> RECORD {alias: TEXT, description: TEXT, token: TEXT, dictionaries: REGDICTIONARY_ARRAY, dictionary: REGDICTIONARY, lexemes: TEXT_ARRAY}, Stable)]
    fn ts_debug(configuration: TextConfiguration, text: &str) -> SetOutcome {
        Ok(Box::new(owned_tokens(text)?.into_iter().map(move |(class, token)| {
            let [alias, description] = CLASSES[class as usize - 1].map(Datum::text);
            let dictionary = configuration.dictionary(class);
            let lexemes = dictionary.zip(token.as_str()).map(|(own, word)| lexemes(own, word));
            let name = dictionary.map(|own| {
                Compound::datum(oid::REGDICTIONARY, vec![Datum::text(&own.dictionary_name())])
            });
            let names =
                Datum::array(DataType::compound(oid::REGDICTIONARY), Vec::from_iter(name.clone()));
            Ok(vec![
                alias,
                description,
                token,
                names,
                name.unwrap_or_default(),
                lexemes.unwrap_or_default(),
            ])
        })))
    }

    #[sql(3723 ts_lexize(REGDICTIONARY, TEXT) -> TEXT_ARRAY, Immutable)]
    fn ts_lexize(dictionary: &Datum, word: &str) -> Outcome {
        let name =
            if let Datum::Compound(own) = dictionary { own.text() } else { dictionary.get()? };
        if let Some(own) = TextConfiguration::of_dictionary(name)? {
            return Ok(lexemes(own, word));
        }
        let plain = unaccent(word)?;
        Ok(if plain.as_str() == Some(word) {
            Datum::Null
        } else {
            Datum::array(DataType::Text, vec![plain])
        })
    }

    /// Definitions of earlier programs can have the name of the dictionary as `text`.
    #[sql(14501 unaccent(TEXT, TEXT) -> TEXT, Immutable)]
    #[sql(14502 unaccent(REGDICTIONARY, TEXT) -> TEXT, Immutable)]
    fn unaccent_with(dictionary: &Datum, word: &str) -> Outcome {
        Ok(Datum::text(
            ts_lexize(dictionary, word)?.listed().first().and_then(Datum::as_str).unwrap_or(word),
        ))
    }
);

fn lexemes(dictionary: TextConfiguration, word: &str) -> Datum {
    Datum::array(
        DataType::Text,
        Vec::from_iter(dictionary.lexeme(word).as_deref().map(Datum::text)),
    )
}

fn owned_tokens(text: &str) -> Result<Vec<(TokenClass, Datum)>, SqlError> {
    check_length(text.len())?;
    Ok(tokens(text)?.into_iter().map(|(class, token)| (class, Datum::text(token))).collect())
}

fn check_parser(parser: &Datum) -> Result<(), SqlError> {
    let name = match (parser.as_str(), parser.as_i64().unwrap_or(0)) {
        (Some("default" | "pg_catalog.default"), _) | (_, DEFAULT_PARSER) => return Ok(()),
        (name, number) => name.map_or(number.to_string(), String::from),
    };
    Err(SqlError::new(
        sqlstate::UNDEFINED_OBJECT,
        format!("text search parser \"{name}\" does not exist"),
    ))
}
