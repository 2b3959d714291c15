//! The character sets of clients and files. All stored text is UTF-8.
//!
//! The tables come from the decoders of `encoding_rs`. Both directions use one table, so a character that is encoded is always
//! decoded to itself.
//!
//! # Source
//!
//! PostgreSQL 15, "Character Set Support". The library follows the Encoding Standard of WHATWG, and the method `correction`
//! has the differences.

use std::sync::OnceLock;

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

/// Each encoding at the position of its number: its name, its other names, the longest character in bytes, and its label in the library.
#[rustfmt::skip]
const ENCODINGS: [(&str, &str, u8, &str); 42] = [
    ("SQL_ASCII", "", 1, ""), ("EUC_JP", "", 3, "euc-jp"), ("EUC_CN", "", 3, "gbk"), ("EUC_KR", "", 3, "euc-kr"), ("EUC_TW", "", 4, ""),
    ("EUC_JIS_2004", "", 3, ""), ("UTF8", "unicode", 4, ""), ("MULE_INTERNAL", "", 4, ""),
    ("LATIN1", "iso88591", 1, "latin1"), ("LATIN2", "iso88592", 1, "latin2"), ("LATIN3", "iso88593", 1, "latin3"),
    ("LATIN4", "iso88594", 1, "latin4"), ("LATIN5", "iso88599", 1, "latin5"), ("LATIN6", "iso885910", 1, "latin6"),
    ("LATIN7", "iso885913", 1, "iso885913"), ("LATIN8", "iso885914", 1, "iso885914"), ("LATIN9", "iso885915", 1, "iso885915"),
    ("LATIN10", "iso885916", 1, "iso-8859-16"), ("WIN1256", "windows1256", 1, "cp1256"),
    ("WIN1258", "windows1258 abc tcvn tcvn5712 vscii", 1, "cp1258"), ("WIN866", "windows866 alt", 1, "cp866"),
    ("WIN874", "windows874", 1, "windows-874"), ("KOI8R", "koi8", 1, "koi8-r"), ("WIN1251", "windows1251 win", 1, "cp1251"),
    ("WIN1252", "windows1252", 1, "cp1252"), ("ISO_8859_5", "", 1, "iso88595"), ("ISO_8859_6", "", 1, "iso88596"),
    ("ISO_8859_7", "", 1, "iso88597"), ("ISO_8859_8", "", 1, "iso88598"), ("WIN1250", "windows1250", 1, "cp1250"),
    ("WIN1253", "windows1253", 1, "cp1253"), ("WIN1254", "windows1254", 1, "cp1254"), ("WIN1255", "windows1255", 1, "cp1255"),
    ("WIN1257", "windows1257", 1, "cp1257"), ("KOI8U", "", 1, "koi8-u"), ("SJIS", "shiftjis mskanji win932 windows932", 2, "sjis"),
    ("BIG5", "win950 windows950", 2, ""), ("GBK", "win936 windows936", 2, "gbk"), ("UHC", "win949 windows949", 2, "euc-kr"),
    ("GB18030", "", 4, ""), ("JOHAB", "", 3, ""), ("SHIFT_JIS_2004", "", 2, ""),
];

/// Bytes that are converted for one unit of work.
const BYTES_PER_UNIT: usize = 16;
/// The first byte of a character of three bytes in `EUC_JP`.
const SHIFT_THREE: u8 = 0x8f;

/// A character set. The default is UTF-8.
#[derive(Clone, Copy, Debug, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Encoding(u8);

/// The characters outside of ASCII. A *code* is the one or two bytes of a character. Of three bytes it is the last two, without bit 7.
struct CodeTable {
    /// The character of each code, or zero.
    characters: Vec<char>,
    /// The code of each character, or zero.
    codes: Vec<u16>,
}

impl Default for Encoding {
    fn default() -> Self {
        Self::UTF8
    }
}

impl Encoding {
    /// The encoding of all databases.
    pub const UTF8: Self = Self(6);
    const SQL_ASCII: Self = Self(0);
    const EUC_JP: Self = Self(1);
    const SJIS: Self = Self(35);

    /// Returns the encoding with a name. Only letters and digits count, in any case.
    pub fn named(name: &str) -> Option<Self> {
        fn plain(name: &str) -> impl Iterator<Item = u8> {
            name.bytes().filter(u8::is_ascii_alphanumeric).map(|byte| byte.to_ascii_lowercase())
        }
        let is_it = |candidate: &str| !candidate.is_empty() && plain(candidate).eq(plain(name));
        let mut all = (0..).zip(&ENCODINGS).filter(|_| name.len() < 64);
        all.find(|(_, encoding)| is_it(encoding.0) || encoding.1.split(' ').any(is_it))
            .map(|numbered_encoding| Self(numbered_encoding.0))
    }

    /// Returns the encoding with one of PostgreSQL's numbers.
    pub fn numbered(number: i64) -> Option<Self> {
        u8::try_from(number).ok().filter(|at| usize::from(*at) < ENCODINGS.len()).map(Self)
    }

    /// Returns its number in PostgreSQL.
    pub fn number(self) -> i32 {
        self.0.into()
    }

    /// Returns its name in PostgreSQL.
    pub fn name(self) -> &'static str {
        ENCODINGS[usize::from(self.0)].0
    }

    /// Returns the length of its longest character in bytes.
    pub fn length_max(self) -> u8 {
        ENCODINGS[usize::from(self.0)].2
    }

    /// Whether its bytes differ from those of UTF-8. As in PostgreSQL, `SQL_ASCII` stands for no conversion.
    #[inline]
    pub fn converts(self) -> bool {
        self != Self::UTF8 && self != Self::SQL_ASCII
    }

    /// Returns the encoding itself.
    ///
    /// # Errors
    ///
    /// 0A000 if it has no table.
    pub fn supported(self) -> Result<Self, SqlError> {
        if self.converts() && ENCODINGS[usize::from(self.0)].3.is_empty() {
            let error = SqlError::unsupported(format!("the encoding {}", self.name()));
            return Err(error.hint("Convert the data to UTF8."));
        }
        Ok(self)
    }

    /// Returns the length in bytes of the character that begins with `first`. The encoding must convert.
    pub fn length(self, first: u8) -> usize {
        match first {
            _ if first.is_ascii() || self.length_max() == 1 => 1,
            0xa1..=0xdf if self == Self::SJIS => 1,
            SHIFT_THREE if self == Self::EUC_JP => 3,
            _ => 2,
        }
    }

    fn is_euc(self) -> bool {
        self.name().starts_with("EUC")
    }

    /// Returns the bytes of a code, as a buffer and a start in it.
    fn bytes_of(self, code: u16) -> ([u8; 3], usize) {
        match code.to_be_bytes() {
            [0, only] => ([0, 0, only], 2),
            [high, low @ 0..=0x7f] if self == Self::EUC_JP => ([SHIFT_THREE, high, low | 0x80], 0),
            [high, low] => ([0, high, low], 1),
        }
    }

    /// Returns PostgreSQL's character for some bytes, given that of the library.
    fn correction(self, bytes: &[u8], found: Option<char>) -> Option<char> {
        match (self.name(), bytes) {
            ("LATIN1" | "LATIN5", [control @ 0..=0x9f]) => Some(char::from(*control)),
            (name, _) if name.starts_with("WIN") => {
                found.filter(|character| !character.is_control())
            }
            ("KOI8U", [0xae]) => Some('\u{255d}'),
            ("KOI8U", [0xbe]) => Some('\u{256c}'),
            ("EUC_CN", [0xa1, 0xa4]) => Some('\u{30fb}'),
            ("EUC_CN", [0xa1, 0xaa]) => Some('\u{2015}'),
            ("EUC_KR" | "UHC", [0xa2, 0xe8]) => Some('\u{327e}'),
            // The library has the supersets of Windows.
            ("GBK" | "EUC_CN", [0xa2, 0xe3]) | ("EUC_JP", [0xf9..=0xfc, _]) => None,
            ("EUC_CN" | "EUC_KR", [0..=0xa0, _] | [_, 0..=0xa0]) => None,
            _ => found.filter(|character| !('\u{e000}'..='\u{f8ff}').contains(character)),
        }
    }

    fn table(self) -> &'static CodeTable {
        static TABLES: [OnceLock<CodeTable>; ENCODINGS.len()] = [const { OnceLock::new() }; _];
        TABLES[usize::from(self.0)].get_or_init(|| {
            let last = if self.length_max() == 1 { 0xff } else { u16::MAX };
            let characters = vec!['\0'; usize::from(last) + 1];
            let codes = vec![0; 1 << 16];
            let mut table = CodeTable { characters, codes };
            let label = ENCODINGS[usize::from(self.0)].3.as_bytes();
            let Some(library) = encoding_rs::Encoding::for_label(label) else { return table };
            for code in (0x80..=0xff).chain(0x8000..=last) {
                let (buffer, start) = self.bytes_of(code);
                let bytes = &buffer[start..];
                let text = library.decode_without_bom_handling_and_without_replacement(bytes);
                let found = self.correction(bytes, text.and_then(|text| text.parse().ok()));
                let Some(found) = found.filter(|_| self.length(bytes[0]) == bytes.len()) else {
                    continue;
                };
                table.characters[usize::from(code)] = found;
                // Of two codes for one character, the library's encoder has the usual one.
                if let Some(known) = table.codes.get_mut(found as usize)
                    && (*known == 0 || library.encode(found.encode_utf8(&mut [0; 4])).0 == bytes)
                {
                    *known = code;
                }
            }
            table
        })
    }

    /// Appends the UTF-8 for the characters at the start of `bytes`. Returns the rest, which begins with an unknown or incomplete one.
    /// The encoding must convert.
    pub fn decode_start<'a>(self, mut bytes: &'a [u8], out: &mut Vec<u8>) -> &'a [u8] {
        work::charge((bytes.len() / BYTES_PER_UNIT) as u64);
        let table = self.table();
        while let Some(&first) = bytes.first() {
            let Some((sequence, rest)) = bytes.split_at_checked(self.length(first)) else { break };
            let code = match *sequence {
                [high, low @ 0x80..=0xff] => [high, low],
                [high, low] if self != Self::EUC_JP => [high, low],
                [_, high @ 0x80..=0xff, low @ 0x80..=0xff] => [high, low & 0x7f],
                [only] => [0, only],
                _ => break, // no character has these bytes
            };
            match table.characters[usize::from(u16::from_be_bytes(code))] {
                _ if (1..0x80).contains(&first) => out.push(first),
                '\0' => break,
                found => out.extend_from_slice(found.encode_utf8(&mut [0; 4]).as_bytes()),
            }
            bytes = rest;
        }
        bytes
    }

    /// Returns the error for a rest of [`Self::decode_start`] that is not empty: 22021 if it is malformed, otherwise 22P05.
    pub fn undecodable(self, rest: &[u8]) -> SqlError {
        let length = rest.first().map_or(1, |first| self.length(*first));
        let sequence = &rest[..length.min(rest.len())];
        let least = if self.is_euc() { 0xa1 } else { 0x40 };
        if sequence.len() == length
            && sequence[0] != 0
            && sequence[1..].iter().all(|byte| least <= *byte)
        {
            return untranslatable(sequence, self, Self::UTF8);
        }
        let message =
            format!("invalid byte sequence for encoding \"{}\": {}", self.name(), shown(sequence));
        SqlError::new(sqlstate::CHARACTER_NOT_IN_REPERTOIRE, message)
    }

    /// Returns the text that some bytes encode.
    ///
    /// # Errors
    ///
    /// 22021 for malformed bytes or a zero byte, and 22P05 for a character that Unicode lacks.
    pub fn decode(self, bytes: &[u8]) -> Result<String, SqlError> {
        if !self.converts() {
            return super::binary::read_text(bytes).map(str::to_owned);
        }
        let mut out = Vec::with_capacity(bytes.len());
        match self.decode_start(bytes, &mut out) {
            [] => Ok(String::from_utf8(out).unwrap_or_default()),
            rest => Err(self.undecodable(rest)),
        }
    }

    /// Appends the bytes of a text, up to the first character that the encoding lacks. Returns the rest of the text.
    fn encode_start<'a>(self, text: &'a str, out: &mut Vec<u8>) -> &'a str {
        if !self.converts() {
            out.extend_from_slice(text.as_bytes());
            return "";
        }
        let table = self.table();
        for (at, character) in text.char_indices() {
            match table.codes.get(character as usize) {
                _ if character.is_ascii() => out.push(character as u8),
                None | Some(0) => return &text[at..],
                Some(code) => {
                    let (buffer, start) = self.bytes_of(*code);
                    out.extend_from_slice(&buffer[start..]);
                }
            }
        }
        ""
    }

    /// Appends the bytes of a text.
    ///
    /// # Errors
    ///
    /// 22P05 if the encoding lacks one of its characters.
    pub fn encode(self, text: &str, out: &mut Vec<u8>) -> Result<(), SqlError> {
        work::charge((text.len() / BYTES_PER_UNIT) as u64);
        let rest = self.encode_start(text, out);
        let Some(first) = rest.chars().next() else { return Ok(()) };
        Err(untranslatable(&rest.as_bytes()[..first.len_utf8()], Self::UTF8, self))
    }

    /// Returns the bytes of a text, with a question mark for each character that the encoding lacks.
    pub fn encode_lossy(self, mut text: &str) -> Vec<u8> {
        let mut out = Vec::with_capacity(text.len());
        loop {
            let mut rest = self.encode_start(text, &mut out).chars();
            if rest.next().is_none() {
                return out;
            }
            out.push(b'?');
            text = rest.as_str();
        }
    }
}

fn shown(bytes: &[u8]) -> String {
    Vec::from_iter(bytes.iter().map(|byte| format!("0x{byte:02x}"))).join(" ")
}

fn untranslatable(bytes: &[u8], from: Encoding, to: Encoding) -> SqlError {
    let bytes = shown(bytes);
    let from = from.name();
    let to = to.name();
    let message = format!(
        "character with byte sequence {bytes} in encoding \"{from}\" has no equivalent in encoding \"{to}\""
    );
    SqlError::new(sqlstate::UNTRANSLATABLE_CHARACTER, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_character_of_each_table_is_decoded_to_itself() {
        let all = (0..).map_while(Encoding::numbered);
        for encoding in all.filter(|encoding| encoding.converts() && encoding.supported().is_ok()) {
            let known = |character: &char| encoding.table().codes[*character as usize] != 0;
            let text = String::from_iter(('\u{80}'..='\u{ffff}').filter(known));
            assert!(80 <= text.chars().count(), "{} has no table", encoding.name());
            assert_eq!(encoding.decode(&encoding.encode_lossy(&text)), Ok(text));
        }
    }

    #[test]
    fn no_other_character_becomes_a_backslash() {
        let encoding = Encoding::named("Shift_JIS").unwrap();
        assert_eq!(encoding.encode_lossy("¥ソ"), b"?\x83\\");
    }
}
