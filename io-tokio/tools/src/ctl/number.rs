//! Parses numbers among a command's operands.

use std::ffi::OsStr;

use crate::command_line::Failure;
use crate::command_line::flags::{number, signed, strconv_error};

/// Parses a decimal number.
pub(super) fn parse_decimal(word: &OsStr) -> Result<i64, String> {
    signed(&word.to_string_lossy(), |digits| number(digits, 10))
}

/// Parses the hexadecimal id of a lease.
pub(super) fn parse_lease(word: &str) -> Result<i64, String> {
    signed(word, |digits| number(digits, 16))
}

/// Parses the operand that names a lease.
pub(super) fn lease_of(word: &OsStr) -> Result<i64, Failure> {
    parse_lease(&word.to_string_lossy())
        .map_err(|error| Failure::usage(format!("bad lease ID arg ({error}), expecting ID in Hex")))
}

/// Parses the hexadecimal id of a member.
pub(super) fn parse_member(word: &OsStr) -> Result<u64, String> {
    let word = word.to_string_lossy();
    number(&word, 16).map_err(|why| strconv_error("ParseUint", &word, why))
}
