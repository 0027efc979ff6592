//! Quotes and unquotes text as Go does.

use icu_properties::CodePointMapData;
use icu_properties::props::{GeneralCategory, GeneralCategoryGroup};

/// Formats bytes as Go's `%q`: escapes unprintable characters, and invalid UTF-8 byte by byte.
pub fn quote(bytes: &[u8]) -> String {
    let mut quoted = String::with_capacity(bytes.len() + 2);
    quoted.push('"');
    for chunk in bytes.utf8_chunks() {
        chunk.valid().chars().for_each(|c| push(c, &mut quoted));
        chunk.invalid().iter().for_each(|&byte| push_code("\\x", byte.into(), 2, &mut quoted));
    }
    quoted.push('"');
    quoted
}

/// Escapes control characters, except for tabs and line ends. Otherwise a key or a value could
/// clear the reader's screen, rename the window or type commands.
pub(crate) fn for_terminal(text: &[u8]) -> Vec<u8> {
    let mut shown = String::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '\n' | '\t' => shown.push(c),
                c if c.is_control() => push(c, &mut shown),
                c => shown.push(c),
            }
        }
        chunk.invalid().iter().for_each(|&byte| push_code("\\x", byte.into(), 2, &mut shown));
    }
    shown.into_bytes()
}

fn push(c: char, quoted: &mut String) {
    let short = match c {
        '"' => "\\\"",
        '\\' => "\\\\",
        '\u{7}' => "\\a",
        '\u{8}' => "\\b",
        '\u{c}' => "\\f",
        '\n' => "\\n",
        '\r' => "\\r",
        '\t' => "\\t",
        '\u{b}' => "\\v",
        ' '..='~' => return quoted.push(c),
        _ if c.is_ascii() => return push_code("\\x", c.into(), 2, quoted),
        _ if is_printable(c) => return quoted.push(c),
        ..='\u{ffff}' => return push_code("\\u", c.into(), 4, quoted),
        _ => return push_code("\\U", c.into(), 8, quoted),
    };
    quoted.push_str(short);
}

/// Appends an escape sequence. `write!` is too slow for each byte of large values.
fn push_code(escape: &str, code: u32, digits: u32, quoted: &mut String) {
    quoted.push_str(escape);
    quoted.extend((0..digits).rev().filter_map(|at| char::from_digit((code >> (4 * at)) & 15, 16)));
}

/// Whether Go prints this character beyond ASCII: a letter, mark, number, punctuation or symbol.
fn is_printable(c: char) -> bool {
    let category = CodePointMapData::<GeneralCategory>::new().get(c);
    !GeneralCategoryGroup::Other.union(GeneralCategoryGroup::Separator).contains(category)
}

/// Parses the text in double quotes or back quotes at the beginning, and returns it with the rest;
/// `None` if there is none.
pub fn unquote(text: &str) -> Option<(Vec<u8>, &str)> {
    if let Some(raw) = text.strip_prefix('`') {
        let (raw, rest) = raw.split_once('`')?;
        return Some((raw.as_bytes().to_vec(), rest));
    }
    let mut chars = text.strip_prefix('"')?.chars();
    let mut bytes = Vec::new();
    loop {
        match chars.next()? {
            '"' => return Some((bytes, chars.as_str())),
            '\n' => return None,
            '\\' => unescape(&mut chars, &mut bytes)?,
            c => bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
}

/// Decodes the escape sequence after a backslash.
fn unescape(chars: &mut std::str::Chars<'_>, bytes: &mut Vec<u8>) -> Option<()> {
    let byte = match chars.next()? {
        'a' => 7,
        'b' => 8,
        'f' => 12,
        'n' => b'\n',
        'r' => b'\r',
        't' => b'\t',
        'v' => 11,
        '\\' => b'\\',
        '"' => b'"',
        'x' => u8::try_from(code(chars, "", 2, 16)?).ok()?,
        digit @ '0'..='7' => {
            u8::try_from(code(chars, digit.encode_utf8(&mut [0; 4]), 2, 8)?).ok()?
        }
        'u' => return push_char(code(chars, "", 4, 16)?, bytes),
        'U' => return push_char(code(chars, "", 8, 16)?, bytes),
        _ => return None,
    };
    bytes.push(byte);
    Some(())
}

fn push_char(code: u32, bytes: &mut Vec<u8>) -> Option<()> {
    bytes.extend_from_slice(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes());
    Some(())
}

/// Parses `first` and exactly `more` further digits.
fn code(chars: &mut std::str::Chars<'_>, first: &str, more: usize, radix: u32) -> Option<u32> {
    let mut digits = first.to_owned();
    digits.extend(chars.by_ref().take(more));
    let is_whole = digits.len() == first.len() + more && digits.chars().all(|c| c.is_digit(radix));
    u32::from_str_radix(&digits, radix).ok().filter(|_| is_whole)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        for (text, shown) in [
            (&b"one\n\ttwo \\x1b \"\n"[..], "one\n\ttwo \\x1b \"\n"),
            (b"\x1b[2J\x1b]0;mine\x07\r\x7f\0", r"\x1b[2J\x1b]0;mine\a\r\x7f\x00"),
            // A control sequence in one character of Unicode, and in one byte.
            ("ä\u{9b}2J日".as_bytes(), r"ä\u009b2J日"),
            (b"\x9b2J", r"\x9b2J"),
        ] {
            assert_eq!(String::from_utf8(for_terminal(text)).unwrap(), shown);
        }
    }

    #[test]
    fn quoting_matches_go() {
        for (bytes, quoted) in [
            (&b""[..], r#""""#),
            (b"it's a \"b\" \\", r#""it's a \"b\" \\""#),
            (b"\0\x01\x7f\n\t\x07", r#""\x00\x01\x7f\n\t\a""#),
            (b"\xff\xfea", r#""\xff\xfea""#),
            ("ä日\u{301}".as_bytes(), "\"ä日\u{301}\""),
            ("\u{a0}\u{200b}\u{85}".as_bytes(), r#""\u00a0\u200b\u0085""#),
            ("\u{2028}\u{e000}\u{fe0f}".as_bytes(), "\"\\u2028\\ue000\u{fe0f}\""),
            ("\u{e0001}😀".as_bytes(), "\"\\U000e0001😀\""),
        ] {
            assert_eq!(quote(bytes), quoted);
            assert_eq!(unquote(quoted), Some((bytes.to_vec(), "")), "{quoted}");
        }
    }

    #[test]
    fn quotes_end_where_they_end() {
        assert_eq!(unquote("\"a\") = 1"), Some((b"a".to_vec(), ") = 1")));
        assert_eq!(unquote("`a\\n` b"), Some((b"a\\n".to_vec(), " b")));
        assert_eq!(unquote(r#""\101\x42\u0043""#), Some((b"ABC".to_vec(), "")));
        for text in ["", "a", "\"a", "`a", r#""\q""#, r#""\x4""#, r#""\'""#] {
            assert_eq!(unquote(text), None, "{text}");
        }
    }
}
