//! Unicode escapes, as SQL literals, `unistr`, JSON and SQL/JSON paths contain them.

/// Why an escape stands for no character of a text value.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum EscapeFault {
    /// It has too few hexadecimal digits.
    Digits,
    /// Its code is zero or too large.
    Code(u32),
    /// A surrogate is not part of a pair. The flag is set if a high one follows a high one.
    Pair(bool),
}

/// The forms of escapes: the text before the digits, and their number. The first form whose text matches applies.
pub type EscapeForms<'a> = &'a [(&'a str, usize)];

/// Reads one escape, or the two of a surrogate pair.
///
/// # Errors
///
/// The fault, and the length of the escape or character that has it. `rest` then begins with that part.
pub fn unicode_escape(
    rest: &mut &str,
    forms: EscapeForms<'_>,
) -> Result<char, (EscapeFault, usize)> {
    let (mut code, mut len) = code_of(rest, forms).ok_or((EscapeFault::Digits, 0))?;
    if let 0xd800..0xdc00 = code {
        *rest = &rest[len..];
        let (low, low_len) = code_of(rest, forms).unwrap_or((0, rest.ceil_char_boundary(1)));
        if !(0xdc00..0xe000).contains(&low) {
            return Err((EscapeFault::Pair((0xd800..0xdc00).contains(&low)), low_len));
        }
        (code, len) = (0x1_0000 + ((code - 0xd800) << 10) + (low - 0xdc00), low_len);
    }
    let fault =
        if let 0xdc00..0xe000 = code { EscapeFault::Pair(false) } else { EscapeFault::Code(code) };
    let found = char::from_u32(code).filter(|c| *c != '\0').ok_or((fault, len))?;
    *rest = &rest[len..];
    Ok(found)
}

fn code_of(text: &str, forms: EscapeForms<'_>) -> Option<(u32, usize)> {
    let (prefix, count) = forms.iter().find(|(prefix, _)| text.starts_with(prefix))?;
    let digits = text[prefix.len()..].get(..*count).filter(|digits| !digits.starts_with('+'))?;
    Some((u32::from_str_radix(digits, 16).ok()?, prefix.len() + count))
}

/// Replaces the escapes of a text. Each form begins with `mark`, and two marks stand for one.
///
/// # Errors
///
/// The fault, and the number of characters before it.
pub fn without_escapes(
    text: &str,
    mark: char,
    forms: EscapeForms<'_>,
) -> Result<String, (EscapeFault, usize)> {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((plain, after)) = rest.split_once(mark) {
        out.push_str(plain);
        let doubled = after.strip_prefix(mark);
        rest = doubled.unwrap_or(&rest[plain.len()..]);
        let found = if doubled.is_some() { Ok(mark) } else { unicode_escape(&mut rest, forms) };
        out.push(
            found.map_err(|(fault, _)| (fault, text[..text.len() - rest.len()].chars().count()))?,
        );
    }
    Ok(out + rest)
}
