//! Text format for plain data: `name number number ...`.
//!
//! Schedules are texts that people read, shorten and send. Every item is a name and whole numbers.
//! The two macros define an item once and generate its writer and its parser.

/// An enum whose variants are a word and numbers.
macro_rules! worded_enum {
    ($(#[$doc:meta])* $name:ident {
        $($(#[$variant_doc:meta])* $variant:ident $word:literal {
            $($(#[$field_doc:meta])* $field:ident),* $(,)?
        })*
    }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[$variant_doc])* $variant { $($(#[$field_doc])* $field: u64,)* },)*
        }

        impl $name {
            /// The variant's word.
            pub fn word(&self) -> &'static str {
                match self { $(Self::$variant { .. } => $word,)* }
            }

            /// The words of all variants.
            pub const WORDS: &'static [&'static str] = &[$($word,)*];

            /// All variants, in the same order, with every number 0.
            pub const KINDS: &'static [Self] = &[$(Self::$variant { $($field: 0,)* },)*];

            /// Name and value of each number.
            pub fn fields(&self) -> Vec<(&'static str, u64)> {
                match *self {
                    $(Self::$variant { $($field),* } => vec![$((stringify!($field), $field)),*],)*
                }
            }

            /// Appends the word and the numbers.
            pub fn write(&self, line: &mut String) {
                use std::fmt::Write;
                line.push_str(self.word());
                for (_, number) in self.fields() {
                    write!(line, " {number}").expect("a string takes all");
                }
            }

            /// Parses the output of [`write`](Self::write).
            pub fn read(word: &str, numbers: &[u64]) -> Option<Self> {
                let mut numbers = numbers.iter().copied();
                let item = match word {
                    $($word => Self::$variant { $($field: numbers.next()?,)* },)*
                    _ => return None,
                };
                numbers.next().is_none().then_some(item)
            }

            /// Like [`read`](Self::read), with an error that says what may be written.
            pub(crate) fn parse(noun: &str, word: &str, numbers: &[u64]) -> Result<Self, String> {
                Self::read(word, numbers).ok_or_else(|| {
                    let Some(kind) = Self::KINDS.iter().find(|kind| kind.word() == word) else {
                        let known = Self::WORDS.join(", ");
                        return format!("unknown {noun}: {word}; the kinds are {known}");
                    };
                    let names = kind.fields().into_iter().map(|(name, _)| name.to_uppercase());
                    let form = Vec::from_iter([word.to_owned()].into_iter().chain(names));
                    format!("this {noun} is written as `{}`", form.join(" "))
                })
            }
        }
    };
}

/// A struct of numbers.
macro_rules! worded_struct {
    ($(#[$doc:meta])* $name:ident {
        $($(#[$field_doc:meta])* $field:ident,)*
    }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $name {
            $($(#[$field_doc])* pub $field: u64,)*
        }

        impl $name {
            /// Name and value of each field.
            pub fn fields(&self) -> impl Iterator<Item = (&'static str, u64)> {
                [$((stringify!($field), self.$field),)*].into_iter()
            }

            /// Sets a field by name. Returns false if there is no such field.
            pub fn set(&mut self, name: &str, value: u64) -> bool {
                match name {
                    $(stringify!($field) => self.$field = value,)*
                    _ => return false,
                }
                true
            }
        }
    };
}

pub(crate) use {worded_enum, worded_struct};
