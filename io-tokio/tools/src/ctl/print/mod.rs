//! Prints answers in etcdctl's formats.
//!
//! | Format | Output |
//! |---|---|
//! | simple | text for people; keys and values unchanged |
//! | fields | one line per field, `"Name" : value` |
//! | json | the message as Go encodes it, or the structure that etcdctl's client makes of it |
//! | table | a header and rows |
//! | protobuf | the encoded message, or what etcdctl prints instead |
//!
//! As in etcdctl, an unsupported format is reported only after the command has run.

mod endpoints;
mod fields;
mod keys;
mod leases;
mod members;
mod summarized;

pub(super) use endpoints::{Health, HealthList, Replies};
pub(super) use fields::Fields;
pub(super) use keys::kind;
pub(super) use leases::{LeaseTimeLeft, LeaseTtl, Leases};
pub(super) use members::Members;
pub(super) use summarized::{Reply, Summarized};

use crate::client::{Rpc, Session};
use crate::command_line::format::{Format, Table};
use crate::command_line::{self, Failure};

/// How keys, values and ids are printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct KeyStyle {
    pub(super) is_hex: bool,
    pub(super) is_value_only: bool,
}

/// An answer that can be printed.
pub(super) trait Answer {
    /// Appends text for people.
    fn simple(&self, style: KeyStyle, page: &mut Vec<u8>);

    /// The fields, if this format is supported.
    fn fields(&self, style: KeyStyle) -> Option<Fields> {
        let _ = style;
        None
    }

    /// One line of JSON.
    fn json(&self, style: KeyStyle) -> String;

    /// The table, if this format is supported.
    fn table(&self) -> Option<Table> {
        None
    }

    /// The encoded message, if this format is supported.
    fn protobuf(&self) -> Option<Vec<u8>> {
        None
    }
}

/// Prints answers in the selected format.
#[derive(Clone, Copy, Debug)]
pub(super) struct Printer {
    pub(super) format: Format,
    pub(super) style: KeyStyle,
}

/// Prints answers in the output format of a session.
pub(super) trait PrintAnswers {
    /// The printer for the output format.
    fn printer(&self) -> Result<Printer, Failure>;

    /// Sends a request of `user` or `role` that changes something, and prints `text` for it.
    async fn change(
        &self,
        request: &impl Rpc<Response: Reply>,
        text: String,
    ) -> Result<(), Failure>;
}

impl PrintAnswers for Session {
    fn printer(&self) -> Result<Printer, Failure> {
        let style = KeyStyle { is_hex: self.globals.hex, is_value_only: false };
        Ok(Printer { format: self.format()?, style })
    }

    async fn change(
        &self,
        request: &impl Rpc<Response: Reply>,
        text: String,
    ) -> Result<(), Failure> {
        let answer = self.send(None, request).await?;
        self.printer()?.print(&Summarized::with_header(&answer, text))
    }
}

impl Printer {
    /// Prints an answer.
    pub(super) fn print(&self, answer: &impl Answer) -> Result<(), Failure> {
        command_line::print(&self.written(answer)?)
    }

    fn written(&self, answer: &impl Answer) -> Result<Vec<u8>, Failure> {
        let written = match self.format {
            Format::Simple => {
                let mut page = Vec::new();
                answer.simple(self.style, &mut page);
                Some(page)
            }
            Format::Fields => answer.fields(self.style).map(Fields::into_bytes),
            Format::Json => Some((answer.json(self.style) + "\n").into_bytes()),
            Format::Table => answer.table().map(|table| table.draw().into_bytes()),
            Format::Protobuf => answer.protobuf(),
        };
        written.ok_or_else(|| self.format.unsupported())
    }
}

#[cfg(test)]
mod tests;
