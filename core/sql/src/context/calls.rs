//! The running calls of routines, for the field CONTEXT of errors and notices.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use shardforge_base::error::SqlError;
use shardforge_parser::plpgsql::program::SiteSource;

/// The length at which CONTEXT is cut, in bytes.
const CONTEXT_BYTES_MAX: usize = 8 << 10;

/// The place at which a call is. Its text is built only for an error or a notice.
pub struct CallPlace {
    pub caller: Option<Rc<CallPlace>>,
    /// The beginning of its line. A call with an empty title has no line.
    pub title: Rc<str>,
    /// The line, or 0, and the description of the step. A statement in SQL has a number and no description.
    pub step: Cell<(u32, &'static str)>,
    /// The embedded statement that is running.
    pub statement: RefCell<Option<SiteSource>>,
}

impl CallPlace {
    /// Returns the lines of this call and of those around it.
    pub fn lines(&self) -> String {
        let mut text = String::new();
        for call in std::iter::successors(Some(self), |call| call.caller.as_deref()) {
            let title = &call.title;
            if let Some(statement) =
                call.statement.borrow().as_ref().filter(|statement| !statement.kind.is_empty())
            {
                let shown =
                    &statement.text[..statement.text.floor_char_boundary(CONTEXT_BYTES_MAX / 2)];
                text += &format!("{} \"{shown}\"\n", statement.kind);
            }
            text += &match call.step.get() {
                _ if title.is_empty() => continue,
                (0, "") => format!("{title}\n"),
                (0, what) => format!("{title} {what}\n"),
                (number, "") => format!("{title} statement {number}\n"),
                (line, what) => format!("{title} line {line} {what}\n"),
            };
            if CONTEXT_BYTES_MAX < text.len() {
                break;
            }
        }
        text.pop();
        text
    }

    /// Adds the calls to CONTEXT, unless an inner call has done so. A position becomes one in QUERY.
    #[cold]
    pub fn traced(&self, mut error: SqlError) -> SqlError {
        let position = error.position.take();
        if std::mem::replace(&mut error.is_traced, true) {
            return error;
        }
        let located = position.and_then(|_| self.statement.take());
        if let Some((source, position)) = located.as_ref().zip(position) {
            error.query = Some((source.text.to_string(), position.saturating_sub(source.offset)))
                .filter(|(text, _)| !text.is_empty());
        }
        let lines = self.lines();
        if located.is_some() {
            self.statement.replace(located);
        }
        if lines.is_empty() { error } else { error.context(&lines) }
    }
}

impl super::execution::ExecContext {
    /// Returns the error of a check that `plpgsql.extra_errors` lists, or sends it as a warning if `plpgsql.extra_warnings` does.
    /// `error` gets the name of that setting.
    #[cold]
    pub fn extra_check(
        &self,
        check: &str,
        error: impl FnOnce(&str) -> SqlError,
    ) -> Result<(), SqlError> {
        let is_in = |setting| self.lists_check(setting, check);
        if is_in("plpgsql.extra_errors") {
            return Err(error("extra_errors"));
        }
        if is_in("plpgsql.extra_warnings") {
            self.notice(crate::protocol::NoticeSeverity::Warning, error("extra_warnings"));
        }
        Ok(())
    }

    /// Whether [`Self::extra_check`] would report a check.
    pub fn has_extra_check(&self, check: &str) -> bool {
        ["plpgsql.extra_errors", "plpgsql.extra_warnings"]
            .iter()
            .any(|setting| self.lists_check(setting, check))
    }

    fn lists_check(&self, setting: &str, check: &str) -> bool {
        let list = self.settings().show(setting).unwrap_or_default().to_ascii_lowercase();
        list.split(',').any(|listed_check| [check, "all"].contains(&listed_check.trim()))
    }
}
