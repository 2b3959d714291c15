//! The case of letters in the locale C.UTF-8. Each character is converted on its own, and to one character.

/// Returns the lower case of a character. `İ` becomes `i`.
pub(crate) fn lower_letter(c: char) -> char {
    c.to_lowercase().next().unwrap_or(c)
}

/// Returns the upper case of a character. It stays if Unicode only has several characters for that, as for `ß`.
pub(crate) fn upper_letter(c: char) -> char {
    let mut upper = c.to_uppercase();
    if upper.len() == 1 {
        return upper.next().unwrap_or(c);
    }
    // A Greek letter with a subscript iota also has a single capital.
    let distance = match u32::from(c) {
        0x1f80..=0x1f87 | 0x1f90..=0x1f97 | 0x1fa0..=0x1fa7 => 8,
        0x1fb3 | 0x1fc3 | 0x1ff3 => 9,
        _ => 0, // no single capital
    };
    char::from_u32(u32::from(c) + distance).unwrap_or(c)
}

/// Returns a text in lower case.
pub(crate) fn lower_case(text: &str) -> String {
    if text.is_ascii() {
        text.to_ascii_lowercase()
    } else {
        text.chars().map(lower_letter).collect()
    }
}

/// Returns a text in upper case.
pub(crate) fn upper_case(text: &str) -> String {
    if text.is_ascii() {
        text.to_ascii_uppercase()
    } else {
        text.chars().map(upper_letter).collect()
    }
}
