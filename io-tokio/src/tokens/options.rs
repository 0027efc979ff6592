//! The flag `--auth-token`.

use std::path::PathBuf;
use std::time::Duration;

use crate::units::parse_duration;

/// Default lifetime of a signed token.
const TTL: Duration = Duration::from_secs(300);

/// A kind of token, with its options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenKind {
    /// Issued by log entries and stored by all members.
    Simple,
    /// JSON web tokens.
    Jwt(JwtOptions),
    /// No tokens: passwords are not accepted.
    Absent,
}

/// The options of JSON web tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwtOptions {
    /// The signature algorithm.
    pub method: Method,
    /// File of the key that verifies.
    pub public_key: Option<PathBuf>,
    /// File of the key that signs.
    pub private_key: Option<PathBuf>,
    /// Lifetime of a token.
    pub ttl: Duration,
}

macro_rules! methods {
    ($($method:ident $name:literal,)*) => {
        /// A signature algorithm.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Method {
            $(#[doc = concat!("`", $name, "`")] $method,)*
        }

        impl Method {
            /// All algorithms.
            pub const ALL: &[Self] = &[$(Self::$method,)*];

            /// Returns its name in a token's header.
            pub fn name(self) -> &'static str {
                match self { $(Self::$method => $name,)* }
            }
        }
    };
}

methods! {
    Hs256 "HS256", Hs384 "HS384", Hs512 "HS512",
    Rs256 "RS256", Rs384 "RS384", Rs512 "RS512",
    Ps256 "PS256", Ps384 "PS384", Ps512 "PS512",
    Es256 "ES256", Es384 "ES384", Es512 "ES512",
    EdDsa "EdDSA",
}

impl TokenKind {
    /// Parses the flag's value.
    pub fn parse(flag: &str) -> Result<Self, String> {
        let (kind, options) = flag.split_once(',').map_or((flag, None), |(a, b)| (a, Some(b)));
        let options = read_pairs(options)?;
        match kind {
            "simple" => Ok(Self::Simple),
            "jwt" => JwtOptions::read(&options).map(Self::Jwt),
            "" => Ok(Self::Absent),
            _ => Err(format!("unknown token type {kind:?}; use \"simple\" or \"jwt\"")),
        }
    }
}

fn read_pairs(options: Option<&str>) -> Result<Vec<(&str, &str)>, String> {
    let mut pairs: Vec<(&str, &str)> = Vec::new();
    for option in options.into_iter().flat_map(|options| options.split(',')) {
        let pair = option.split_once('=').filter(|(_, value)| !value.contains('='));
        let (name, value) = pair.ok_or_else(|| format!("{option:?} is not name=value"))?;
        if pairs.iter().any(|(known, _)| *known == name) {
            return Err(format!("{name:?} is given twice"));
        }
        pairs.push((name, value));
    }
    Ok(pairs)
}

impl JwtOptions {
    /// Parses the options; unknown names are ignored, as in etcd.
    fn read(pairs: &[(&str, &str)]) -> Result<Self, String> {
        let find = |name| pairs.iter().find(|pair| pair.0 == name).map_or("", |pair| pair.1);
        let file = |name| Some(find(name)).filter(|path| !path.is_empty()).map(PathBuf::from);
        let ttl = match find("ttl") {
            "" => TTL,
            word => parse_duration(word)
                .ok_or_else(|| format!("ttl {word:?} is not a duration; write it as 5m"))?,
        };
        let word = find("sign-method");
        let method = Method::ALL.iter().find(|method| method.name() == word);
        let method = *method.ok_or_else(|| {
            let all: Vec<_> = Method::ALL.iter().map(|method| method.name()).collect();
            format!("unknown sign-method {word:?}; use one of {}", all.join(", "))
        })?;
        Ok(Self { method, public_key: file("pub-key"), private_key: file("priv-key"), ttl })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_options_are_parsed() {
        assert_eq!(TokenKind::parse("simple"), Ok(TokenKind::Simple));
        assert_eq!(TokenKind::parse(""), Ok(TokenKind::Absent));
        let full = "jwt,pub-key=/a/b.pub,priv-key=/a/b,sign-method=ES512,ttl=10m,more=1";
        let options = JwtOptions {
            method: Method::Es512,
            public_key: Some("/a/b.pub".into()),
            private_key: Some("/a/b".into()),
            ttl: Duration::from_secs(600),
        };
        assert_eq!(TokenKind::parse(full), Ok(TokenKind::Jwt(options)));
        let TokenKind::Jwt(least) = TokenKind::parse("jwt,sign-method=HS256").unwrap() else {
            panic!("another kind")
        };
        assert_eq!((least.ttl, least.private_key), (TTL, None));
    }

    #[test]
    fn invalid_token_options_are_named() {
        for (flag, why) in [
            ("bearer", "unknown token type \"bearer\""),
            ("jwt", "unknown sign-method \"\""),
            ("jwt,sign-method=none", "unknown sign-method \"none\""),
            ("jwt,sign-method", "\"sign-method\" is not name=value"),
            ("jwt,a=b=c", "\"a=b=c\" is not name=value"),
            ("jwt,ttl=1m,ttl=2m", "\"ttl\" is given twice"),
            ("jwt,sign-method=HS256,ttl=soon", "ttl \"soon\" is not a duration"),
        ] {
            let said = TokenKind::parse(flag).unwrap_err();
            assert!(said.starts_with(why), "{flag}: {said}");
        }
    }
}
