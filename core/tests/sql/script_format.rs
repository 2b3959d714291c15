//! The format of the scripts under `slt/`. `sim-tests` includes this file too.
//!
//! A block consists of a statement, `----`, and the answer in the format of `psql -At`, without the lines that
//! show a position in the statement. After `DATA` follows the input of a COPY.
//! An answer omits the notices 0A000, which report that a statement has no effect here. PostgreSQL sends none.

use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::sql::protocol::{ClientReply, ClientRequest, NoticeSeverity};

use super::row_texts;

/// Runs a query and returns its replies. Sends the requests if the server asks for the input of a COPY.
type Exchange<'a> = dyn FnMut(&str, Vec<ClientRequest>) -> Vec<ClientReply> + 'a;

/// Runs a script. Returns the blocks that had another answer.
pub(super) fn differences(script: &str, exchange: &mut Exchange<'_>) -> String {
    let mut failures = String::new();
    for block in script.split("\n\n").filter(|block| block.contains("\n----")) {
        let block: Vec<_> = block.lines().filter(|line| !line.starts_with("# ")).collect();
        let block = block.join("\n");
        let (asked, expected) = block.trim().split_once("\n----").unwrap();
        let actual = answer(exchange, asked);
        if actual.trim() != expected.trim() {
            failures
                .push_str(&format!("== {asked}\n-- expected\n{expected}\n-- actual\n{actual}\n"));
        }
    }
    failures
}

fn answer(exchange: &mut Exchange<'_>, asked: &str) -> String {
    let asked = &numbered(exchange, asked);
    let (sql, data) = asked.split_once("\nDATA\n").unwrap_or((asked, ""));
    let input = ClientRequest::CopyData(format!("{data}\n").into());
    let replies = exchange(sql, vec![input, ClientRequest::CopyDone]);
    let mut out = String::new();
    for reply in &replies {
        match reply {
            ClientReply::DataRows(rows) => out.push_str(&row_texts(rows)),
            ClientReply::CopyData(rows) => {
                rows.iter().for_each(|row| out.push_str(&String::from_utf8_lossy(row)));
            }
            ClientReply::CommandComplete(tag)
                if ["SELECT", "SHOW", "EXPLAIN"].iter().any(|quiet| tag.starts_with(quiet)) => {}
            ClientReply::CommandComplete(tag) if tag.starts_with("COPY") && out.contains('\n') => {}
            ClientReply::CommandComplete(tag) => out.push_str(&format!("{tag}\n")),
            ClientReply::Error(error) => out.push_str(&message("ERROR", error)),
            ClientReply::Notice(NoticeSeverity::Notice, notice)
                if notice.state == sqlstate::FEATURE_NOT_SUPPORTED => {}
            ClientReply::Notice(severity, notice) => {
                out.push_str(&message(&format!("{severity:?}").to_uppercase(), notice));
            }
            _ => {} // not part of the format
        }
    }
    out
}

/// Replaces `@t@` by the OID of relation t.
fn numbered(exchange: &mut Exchange<'_>, asked: &str) -> String {
    let mut out = String::new();
    let mut rest = asked;
    while let Some((before, after)) = rest.split_once('@') {
        out.push_str(before);
        rest = after;
        match after.split_once('@') {
            Some((name, after))
                if !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || c == '_') =>
            {
                let oid = answer(exchange, &format!("select '{name}'::regclass::oid"));
                out.push_str(oid.lines().next().unwrap_or_default());
                rest = after;
            }
            _ => out.push('@'),
        }
    }
    out + rest
}

fn message(severity: &str, error: &SqlError) -> String {
    let mut out = format!("{severity}: {}: {}\n", error.state, error.message);
    for (label, text) in [("DETAIL", &error.detail), ("HINT", &error.hint)] {
        if let Some(text) = text
            && !text.starts_with("COPY ")
        {
            out.push_str(&format!("{label}: {text}\n"));
        }
    }
    out
}
