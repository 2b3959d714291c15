//! Functions that show the results of the parser and of the dictionaries of full text search.

use shardforge_base::error::{SqlError, sqlstate};

use super::registry::{Outcome, SetOutcome};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::search::configuration::{
    CLASSES, DEFAULT_PARSER, TextConfiguration, check_length, object_value,
};
use crate::search::dictionary::{Lexized, TextDictionary};
use crate::search::tokens::{TokenClass, tokens};
use crate::types::DataType;
use crate::types::bounds::WorkBudget;
use crate::types::type_table::oid;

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
            let all = configuration.dictionaries(class);
            let word = token.get::<&str>()?;
            let value =
                |dictionary: &TextDictionary| object_value(oid::REGDICTIONARY, dictionary.oid);
            let (name, lexemes) = all
                .iter()
                .find_map(|dictionary| Some((value(dictionary), lexemes(dictionary, word)?)))
                .unzip();
            let names = Datum::array(
                DataType::compound(oid::REGDICTIONARY),
                all.iter().map(value).collect(),
            );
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
    fn ts_lexize(dictionary: &Datum, word: &str, context: &EvalContext<'_>) -> Outcome {
        let name = if let Datum::Compound(compound) = dictionary {
            compound.text()
        } else {
            dictionary.get()?
        };
        WorkBudget::begin().spend(word.len() as u64)?;
        Ok(lexemes(&TextDictionary::of(name, context)?, word).unwrap_or_default())
    }

    /// The name of the dictionary can also be a value of `text`.
    #[sql(14501 unaccent(TEXT, TEXT) -> TEXT, Immutable)]
    #[sql(14502 unaccent(REGDICTIONARY, TEXT) -> TEXT, Immutable)]
    fn unaccent_with(dictionary: &Datum, word: &str, context: &EvalContext<'_>) -> Outcome {
        Ok(Datum::text(
            ts_lexize(dictionary, word, context)?
                .listed()
                .first()
                .and_then(Datum::as_str)
                .unwrap_or(word),
        ))
    }
);

/// Returns the array of the lexemes for a word. It is empty for a stop word. Returns `None` if the dictionary does not recognize the word.
fn lexemes(dictionary: &TextDictionary, word: &str) -> Option<Datum> {
    let lexeme = match dictionary.lexize(word) {
        Lexized::Unknown => return None,
        Lexized::Filtered(lexeme) => Some(lexeme),
        Lexized::Known(lexeme) => lexeme,
    };
    Some(Datum::array(DataType::Text, Vec::from_iter(lexeme.as_deref().map(Datum::text))))
}

fn owned_tokens(text: &str) -> Result<Vec<(TokenClass, Datum)>, SqlError> {
    check_length(text.len())?;
    Ok(tokens(text)?.into_iter().map(|(class, token)| (class, Datum::text(token))).collect())
}

fn check_parser(parser: &Datum) -> Result<(), SqlError> {
    let name = match (parser.as_str(), parser.get::<u32>().unwrap_or(0)) {
        (Some("default" | "pg_catalog.default"), _) | (_, DEFAULT_PARSER) => return Ok(()),
        (name, number) => name.map_or(number.to_string(), String::from),
    };
    Err(SqlError::new(
        sqlstate::UNDEFINED_OBJECT,
        format!("text search parser \"{name}\" does not exist"),
    ))
}
