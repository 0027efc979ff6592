//! The wrappers around protobuf messages all have the same form.

/// Defines wrappers of responses with a header.
macro_rules! answers {
    ($($(#[$doc:meta])* $name:ident, $inner:ident;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name(pub(super) quorate_proto::etcdserverpb::$inner);

        impl $name {
            /// The member that answered, and its revision.
            #[must_use]
            pub fn header(&self) -> Option<super::types::ResponseHeader> {
                self.0.header.clone().map(super::types::ResponseHeader)
            }
        }
    )*};
}

/// Methods that return fields of the wrapped message.
macro_rules! getters {
    ($name:ident { $($(#[$doc:meta])* $field:ident: $type:ty,)* }) => {
        impl $name {$(
            $(#[$doc])*
            #[must_use]
            pub const fn $field(&self) -> $type {
                self.0.$field
            }
        )*}
    };
    ([$($name:ident),+] $fields:tt) => { $(getters! { $name $fields })+ };
}

/// A constructor, and builder methods that each set a field of the wrapped request.
macro_rules! options {
    ($name:ident.$request:tt {
        $($(#[$doc:meta])* $method:ident($($arg:ident: $type:ty)?) sets $field:ident = $to:expr,)*
    }) => {
        impl $name {
            /// The default options.
            #[must_use]
            pub fn new() -> Self {
                Self::default()
            }

            $(
                $(#[$doc])*
                #[must_use]
                pub fn $method(mut self $(, $arg: $type)?) -> Self {
                    self.$request.$field = $to;
                    self
                }
            )*
        }
    };
}

/// Builder methods of options with a range of keys.
macro_rules! spans {
    ($name:ident) => {
        impl $name {
            /// All keys from the named one to `end`, which is excluded.
            #[must_use]
            pub fn with_range(mut self, end: impl Into<Vec<u8>>) -> Self {
                self.span = super::types::Span::Upto(end.into());
                self
            }

            /// All keys from the named one on.
            #[must_use]
            pub fn with_from_key(mut self) -> Self {
                self.span = super::types::Span::From;
                self
            }

            /// All keys with the named prefix.
            #[must_use]
            pub fn with_prefix(mut self) -> Self {
                self.span = super::types::Span::Prefix;
                self
            }

            /// All keys.
            #[must_use]
            pub fn with_all_keys(mut self) -> Self {
                self.span = super::types::Span::All;
                self
            }
        }
    };
}

pub(super) use {answers, getters, options, spans};
