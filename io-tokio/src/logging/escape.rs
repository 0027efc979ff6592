//! Escapes the characters with which a client could change how a line of a log is displayed.
//!
//! All other text stays as it is, in any script, so that `grep` finds it.

use std::fmt::Write as _;

/// The audit log cuts a key, a name, a description or an error after so many bytes.
const TEXT_BYTES_MAX: usize = 1_024;

/// Whether a character controls a terminal, breaks a line, reorders text, or cannot be seen. The
/// joiners U+200C and U+200D are part of words in Persian and Hindi, so they do not count.
pub(crate) fn is_invisible(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}' | '\u{feff}')
        || matches!(letter, '\u{200e}'..='\u{200f}' | '\u{2028}'..='\u{202e}')
        || matches!(letter, '\u{2060}'..='\u{206f}' | '\u{fff9}'..='\u{fffb}')
        || matches!(letter, '\u{e0000}'..='\u{e007f}')
}

/// Gives invisible characters the escapes of JSON, except for the tabs and newlines that structure
/// the text. JSON keeps its meaning.
pub(super) fn escape_line(line: &str) -> String {
    let mut text = String::with_capacity(line.len());
    for letter in line.chars() {
        if !is_invisible(letter) || matches!(letter, '\t' | '\n') {
            text.push(letter);
            continue;
        }
        for unit in letter.encode_utf16(&mut [0; 2]) {
            let _ = write!(text, "\\u{unit:04x}");
        }
    }
    text
}

/// Makes text for the audit log, which is still harmless after a tool such as `jq -r` has undone
/// the escapes of JSON.
pub(crate) fn escape(bytes: &[u8]) -> String {
    let mut text = String::new();
    // The last character that fits may have four bytes.
    for chunk in bytes[..bytes.len().min(TEXT_BYTES_MAX + 4)].utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter == '\\' || is_invisible(letter) {
                true => text.extend(letter.escape_debug()),
                false => text.push(letter),
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    if text.len() > TEXT_BYTES_MAX {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        text.push_str("...");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_of_all_scripts_are_not_escaped() {
        for word in ["/हिन्दी/", "/ที่นี่/", "e\u{301}", "می\u{200c}روم", "東京\u{3000}都", "a'\""]
        {
            assert_eq!(escape(word.as_bytes()), word);
            assert_eq!(escape_line(word), word);
        }
    }

    #[test]
    fn audit_text_has_escapes_for_invisible_characters_and_invalid_bytes() {
        let text = ["\\\n\u{9b}\u{202e}\u{200b}\u{e0041}".as_bytes(), b"\xff"].concat();
        assert_eq!(escape(&text), r"\\\n\u{9b}\u{202e}\u{200b}\u{e0041}\xff");
        let is_raw = |it: &char| escape(it.to_string().as_bytes()).contains(*it);
        assert_eq!(('\0'..=char::MAX).filter(|it| is_invisible(*it)).find(is_raw), None);
    }

    #[test]
    fn long_audit_text_is_cut_between_characters() {
        assert_eq!(escape("ท".repeat(400).as_bytes()), "ท".repeat(341) + "...");
    }
}
