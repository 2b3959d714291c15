//! Parses CREATE, ALTER and DROP SUBSCRIPTION.

use sqlparser::tokenizer::Token;

use crate::ast::{StorageOption, SubscriptionAction as Action, SubscriptionStatement};
use crate::cursor::Cursor;
use shardforge_base::error::SqlError;

/// Parses such a statement, if one is next.
pub(super) fn statement(cursor: &mut Cursor) -> Result<Option<SubscriptionStatement>, SqlError> {
    let (name, action) = if cursor.eat_all(&["create", "subscription"]) {
        (
            cursor.name()?,
            Action::Create(cursor.expect("connection").and_then(|()| cursor.string())?),
        )
    } else if cursor.eat_all(&["alter", "subscription"]) {
        (cursor.name()?, change(cursor)?)
    } else if cursor.eat_all(&["drop", "subscription"]) {
        let action = Action::Drop(cursor.if_exists());
        let name = cursor.name()?;
        cursor.cascade(); // no object depends on it
        (name, action)
    } else {
        return Ok(None);
    };

    // Some actions continue with publications and an optional WITH. Two others always have options.
    let mut publications = Vec::new();
    let mut has_options = matches!(action, Action::Options | Action::Skip);
    if matches!(
        action,
        Action::Create(_) | Action::Set | Action::Add | Action::Remove | Action::Refresh
    ) {
        cursor.expect("publication")?;
        if action != Action::Refresh {
            publications = cursor.list(Cursor::name)?;
        }
        has_options = cursor.eat("with");
    }
    let option = |cursor: &mut Cursor| {
        Ok(StorageOption {
            name: cursor.label()?,
            value: cursor.eat_token(&Token::Eq).then(|| cursor.option_value()).transpose()?,
        })
    };
    let options = if has_options { cursor.parens(option)? } else { Vec::new() };
    Ok(Some(SubscriptionStatement { name, action, publications, options }))
}

fn change(cursor: &mut Cursor) -> Result<Action, SqlError> {
    if cursor.eat_all(&["rename", "to"]) {
        return cursor.name().map(Action::Rename);
    } else if cursor.eat_all(&["owner", "to"]) {
        return cursor.label().map(Action::Owner);
    } else if cursor.eat("connection") {
        return cursor.string().map(Action::Connection);
    }
    let set = if cursor.second_is_open() { Action::Options } else { Action::Set };
    let words = [
        ("set", set),
        ("add", Action::Add),
        ("drop", Action::Remove),
        ("refresh", Action::Refresh),
        ("skip", Action::Skip),
        ("enable", Action::Enable(true)),
        ("disable", Action::Enable(false)),
    ];
    words
        .into_iter()
        .find(|word_action| cursor.eat(word_action.0))
        .map(|word_action| word_action.1)
        .ok_or_else(|| cursor.unexpected())
}
