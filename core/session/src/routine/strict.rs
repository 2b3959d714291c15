//! The optional checks of INTO, and the parameters in its errors.

use std::collections::BTreeSet;

use super::frame::{CallFrame, TypedValue};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::plpgsql::program::CodeQuery;
use shardforge_planner::bind::deparse::quoted;
use shardforge_planner::catalog::view_settings::ViewSettings;
use shardforge_value::types::bounds::check_size;

impl CallFrame {
    /// Reports a row that has more or fewer values than its targets, if a setting asks for that.
    #[cold]
    pub(super) fn report_widths(&self) -> Result<(), SqlError> {
        self.context.extra_check("strict_multi_assignment", |setting| {
            let message = "number of source and target fields in assignment does not match";
            SqlError::new(sqlstate::DATATYPE_MISMATCH, message)
                .detail(format!("strict_multi_assignment check of {setting} is active."))
                .hint("Make sure the query returns the exact list of columns.")
        })
    }

    /// Adds the variables of a statement, or the values of USING, to its error if `print_strict_params` is on.
    #[cold]
    pub(super) fn with_parameters(
        &self,
        error: SqlError,
        query: &CodeQuery,
        using: &[TypedValue],
    ) -> SqlError {
        // The option of the routine has priority over the setting.
        let code = &self.compiled.code;
        let setting =
            self.context.settings().show("plpgsql.print_strict_params").unwrap_or_default();
        if code.prints_parameters.or(ViewSettings::truth(&setting.to_ascii_lowercase()))
            != Some(true)
        {
            return error;
        }

        // Collect the names and values.
        let mut all = Vec::from_iter(
            using.iter().zip(1..).map(|((value, ty), number)| (format!("${number}"), value, ty)),
        );
        if let CodeQuery::Static(site) = query
            && let Some(plan) = self.compiled.plans.borrow().get(site)
        {
            // All parameters of the routine precede the variables that the statement names.
            for at in BTreeSet::from_iter(plan.used.iter().skip(self.parameters).copied()) {
                all.push((
                    code.variables[at].name.clone(),
                    &self.slots[at].value,
                    &self.slots[at].ty,
                ));
            }
        }

        // Format them as the detail. If that fails, the error stays as it is.
        let detail = self.with_formats(|context| {
            let mut text = String::new();
            for (name, value, ty) in &all {
                let shown = if value.is_null() {
                    "NULL".to_owned()
                } else {
                    quoted(&value.to_text(ty, &context.render_options())?)
                };
                text.extend([
                    if text.is_empty() { "parameters: " } else { ", " },
                    name,
                    " = ",
                    &shown,
                ]);
                check_size(text.len())?;
            }
            Ok(text)
        });
        match detail {
            Ok(text) if !text.is_empty() => error.detail(text),
            _ => error,
        }
    }
}
