//! Checks whether a certificate may issue others, by Go's rules.
//!
//! webpki takes only the name, the key and the name constraints of a trusted certificate, and
//! ignores the key usage of intermediate ones. So any certificate in the trusted CA file could
//! issue one for the user root.
//!
//! See Go's `crypto/x509` (CheckSignatureFrom, isValid)

use std::sync::Arc;

use tokio_rustls::rustls::{CertificateError, OtherError};
use x509_parser::prelude::{ParsedExtension, X509Certificate, X509Extension, X509Version};

/// Checks that `cert` may issue certificates. `intermediates` is the number of certificates between
/// it and the leaf.
pub(super) fn check_issuer(
    cert: &X509Certificate<'_>,
    intermediates: usize,
) -> Result<(), CertificateError> {
    let constraints = cert.basic_constraints().map_err(|_| CertificateError::BadEncoding)?;
    let constraints = constraints.map(|extension| extension.value);
    let usage = cert.key_usage().map_err(|_| CertificateError::BadEncoding)?;
    // Certificates before X.509 v3 have no extensions, so they cannot be marked as a CA. Go accepts
    // them as issuers.
    let is_authority = constraints.map_or(cert.version() != X509Version::V3, |it| it.ca);
    let may_sign = usage.is_none_or(|it| it.value.flags == 0 || it.value.key_cert_sign());
    if !is_authority || !may_sign {
        return Err(refusal(webpki::Error::EndEntityUsedAsCa));
    }
    let length_max = constraints.and_then(|it| it.path_len_constraint);
    if length_max.is_some_and(|max| intermediates > max as usize) {
        return Err(refusal(webpki::Error::PathLenConstraintViolated));
    }
    Ok(())
}

/// Refuses a certificate with a critical extension that Go does not know.
pub(super) fn check_extensions(cert: &X509Certificate<'_>) -> Result<(), CertificateError> {
    let is_known = |extension: &X509Extension<'_>| {
        matches!(
            extension.parsed_extension(),
            ParsedExtension::BasicConstraints(_)
                | ParsedExtension::KeyUsage(_)
                | ParsedExtension::ExtendedKeyUsage(_)
                | ParsedExtension::SubjectAlternativeName(_)
                | ParsedExtension::NameConstraints(_)
                | ParsedExtension::CRLDistributionPoints(_)
                | ParsedExtension::CertificatePolicies(_)
                | ParsedExtension::PolicyMappings(_)
                | ParsedExtension::PolicyConstraints(_)
                | ParsedExtension::InhibitAnyPolicy(_)
        )
    };
    match cert.extensions().iter().all(|extension| !extension.critical || is_known(extension)) {
        true => Ok(()),
        false => Err(refusal(webpki::Error::UnsupportedCriticalExtension)),
    }
}

fn refusal(error: webpki::Error) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(error)))
}
