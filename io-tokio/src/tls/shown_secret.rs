//! Remembers which secret has issued a server's certificate, to explain a failed handshake.
//!
//! With `--secret-file`, certificate authorities are derived from a shared secret, and the name of
//! each authority contains that secret's fingerprint.
//!
//! A task-local variable holds the fingerprint, because an error of rustls cannot carry it without
//! changing the alert that the server gets.

use std::cell::Cell;

use tokio_rustls::rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer as _, X509Certificate};

tokio::task_local! {
    static FINGERPRINT: Cell<Option<u32>>;
}

/// Runs `handshake` with the task-local variable in scope. The future must also format its error,
/// since `fingerprint` works only inside it.
pub(crate) async fn with_shown_secret<T>(handshake: impl Future<Output = T>) -> T {
    FINGERPRINT.scope(Cell::new(None), handshake).await
}

/// Notes a certificate that was refused.
pub(super) fn note(leaf: &CertificateDer<'_>) {
    // Outside `with_shown_secret` this fails, and the error text names no fingerprint.
    let _ = FINGERPRINT.try_with(|shown| shown.set(parse_fingerprint(leaf)));
}

/// The fingerprint that the refused certificate claims. The claim is not verified.
pub(super) fn fingerprint() -> Option<String> {
    FINGERPRINT.try_with(Cell::get).ok()?.map(|number| format!("{number:08x}"))
}

fn parse_fingerprint(leaf: &CertificateDer<'_>) -> Option<u32> {
    let (_, cert) = X509Certificate::from_der(leaf).ok()?;
    let issuer = cert.issuer().iter_common_name().next()?.as_str().ok()?;
    let (_scope, digits) = issuer.strip_prefix("Quorate ")?.split_once(' ')?;
    u32::from_str_radix(digits, 16).ok()
}
