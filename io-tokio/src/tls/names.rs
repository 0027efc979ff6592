//! Names in certificates.
//!
//! See etcd v3.7.1 `client/pkg/transport/listener_tls.go` (checkCertSAN)

use std::net::IpAddr;
use std::path::Path;

use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::{CertificateError, Error};
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

use crate::resolver;

/// The common name in a certificate; the last one if there are several, as in Go.
pub fn common_name(cert: &CertificateDer<'_>) -> Option<String> {
    let (_, cert) = X509Certificate::from_der(cert).ok()?;
    let name = cert.subject().iter_common_name().last()?.as_str().ok()?;
    (!name.is_empty()).then(|| name.to_owned())
}

/// The common name in the first certificate of a file.
pub fn common_name_in(path: &Path) -> Result<Option<String>, String> {
    let cert = CertificateDer::from_pem_file(path);
    let cert = cert.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    Ok(common_name(&cert))
}

/// A certificate's serial number, without leading zeros.
pub(super) fn serial_of<'a>(cert: &'a CertificateDer<'_>) -> Result<&'a [u8], Error> {
    let parsed = X509Certificate::from_der(cert);
    let (_, parsed) = parsed.map_err(|_| CertificateError::BadEncoding)?;
    Ok(without_zeros(parsed.raw_serial()))
}

/// Removes leading zeros, so that numbers can be compared as bytes.
pub(super) fn without_zeros(mut number: &[u8]) -> &[u8] {
    while let [0, rest @ ..] = number {
        number = rest;
    }
    number
}

/// The hosts named in a certificate.
#[derive(Debug, Default, PartialEq, Eq)]
struct Hosts {
    addresses: Vec<IpAddr>,
    names: Vec<String>,
}

impl Hosts {
    fn of(cert: &CertificateDer<'_>) -> Self {
        let mut hosts = Self::default();
        let Ok((_, cert)) = X509Certificate::from_der(cert) else { return hosts };
        let Ok(Some(named)) = cert.subject_alternative_name() else { return hosts };
        for name in &named.value.general_names {
            match name {
                GeneralName::DNSName(name) => hosts.names.push((*name).to_owned()),
                GeneralName::IPAddress(bytes) => hosts.addresses.extend(address(bytes)),
                _ => {}
            }
        }
        hosts
    }
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    if let Ok(four) = <[u8; 4]>::try_from(bytes) {
        return Some(four.into());
    }
    <[u8; 16]>::try_from(bytes).ok().map(|sixteen| IpAddr::from(sixteen).to_canonical())
}

/// Checks that the address `from` belongs to one of the hosts that the certificate names. A
/// certificate that names no host passes. The check may ask a DNS server, and blocks until that
/// answers.
pub fn check_address(cert: &CertificateDer<'_>, from: IpAddr) -> Result<(), String> {
    let from = from.to_canonical();
    let hosts = Hosts::of(cert);
    if hosts == Hosts::default() || hosts.addresses.contains(&from) {
        return Ok(());
    }
    if hosts.names.iter().any(|name| resolves_to(name, from))
        || reverse_lookup_matches(from, &hosts.names)
    {
        return Ok(());
    }
    let addresses: Vec<String> = hosts.addresses.iter().map(IpAddr::to_string).collect();
    Err(format!(
        "tls: {from} does not match any of DNSNames {:?} nor of IP addresses {addresses:?} of its \
         certificate; issue one that names the address or a name that resolves to it, or give \
         --peer-skip-client-san-verification",
        hosts.names
    ))
}

fn resolves_to(name: &str, address: IpAddr) -> bool {
    let found = resolver::look_up(name, 0);
    !name.starts_with("*.") && found.is_ok_and(|all| all.iter().any(|one| one.ip() == address))
}

/// Whether a reverse lookup of the address gives one of the names, which may be wildcards.
fn reverse_lookup_matches(address: IpAddr, names: &[String]) -> bool {
    let Ok(reverse_name) = dns_lookup::lookup_addr(&address) else { return false };
    let reverse_name = reverse_name.trim_end_matches('.');
    names.iter().any(|name| match name.strip_prefix('*') {
        Some(end) if end.starts_with('.') => reverse_name.ends_with(end),
        _ => reverse_name == name,
    })
}
