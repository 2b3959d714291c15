//! The memory of the settings that a savepoint or an open query keeps.

use std::rc::Rc;

use super::{SettingsMark, SettingsView, Values};

impl SettingsMark {
    /// Returns the memory that this mark does not share with an earlier one, in bytes.
    pub fn bytes_beyond(&self, earlier: Option<&Self>) -> usize {
        let Some(earlier) = earlier else { return 0 };
        own_bytes(&self.now, &earlier.now) + own_bytes(&self.after_commit, &earlier.after_commit)
    }
}

impl SettingsView {
    /// Returns the memory that it does not share with the settings at the start of the session, in bytes.
    pub fn changed_bytes(&self) -> usize {
        own_bytes(&self.now, &self.initial) + self.security.size_bytes()
    }
}

fn own_bytes(values: &Rc<Values>, earlier: &Rc<Values>) -> usize {
    if Rc::ptr_eq(values, earlier) {
        return 0;
    }
    let unshared_bytes = |value: &Rc<str>, old: Option<&Rc<str>>| {
        if old.is_some_and(|old| Rc::ptr_eq(value, old)) { 0 } else { value.len() }
    };
    let known = values.known.iter().zip(&earlier.known).map(|(value, old)| {
        size_of_val(value) + value.as_ref().map_or(0, |value| unshared_bytes(value, old.as_ref()))
    });
    let custom = values.custom.iter().map(|(name, value)| {
        size_of::<(String, Rc<str>)>()
            + name.len()
            + unshared_bytes(value, earlier.custom.get(name))
    });
    let is_shared = Rc::ptr_eq(&values.security, &earlier.security);
    known.chain(custom).chain((!is_shared).then(|| values.security.size_bytes())).sum()
}
