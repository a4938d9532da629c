//! Checks of `host:port` addresses.

use quorate_base::error::{Code, Failure};

/// Fails with `Invalid` unless `address` has a host and a port.
pub fn check_address(address: &str) -> Result<(), Failure> {
    let port = address.rsplit_once(':').and_then(|(host, port)| (!host.is_empty()).then_some(port));
    match port.map(str::parse::<u16>) {
        Some(Ok(_)) => Ok(()),
        _ => Err(Failure::invalid(format!("{address:?} is not an address; it must be \"host:port\"."))),
    }
}

/// The error, with `code`, for an `address` that would be used in plain text.
pub fn plain_text_refused(code: Code, address: &str) -> Failure {
    let message = format!(
        "The address {address} is not on loopback, and traffic between the servers is not encrypted. Set :tls, or set \
         :insecure true if the network between the servers is trusted."
    );
    Failure::new(code, message)
}
