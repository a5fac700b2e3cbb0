//! Rejects Postgres URLs that list several hosts. libpq accepts them, but sqlx does not.
use super::error::Error;

/// Checks that a Postgres URL does not list several hosts.
///
/// sqlx reports such a URL as an invalid port number. Call this before you parse a URL to get an error that names the cause.
///
/// # Errors
/// Returns [`Refused`](crate::ErrorKind::Refused) if the URL lists several hosts. The message does not contain the URL.
pub fn check_single_host(url: &str) -> Result<(), Error> {
    let Some(("postgres" | "postgresql", rest)) = url.split_once("://") else { return Ok(()) };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    check_host(authority.rsplit('@').next().unwrap_or_default())
}

pub(crate) fn check_host(host: &str) -> Result<(), Error> {
    // The path of a Unix socket, plain or percent-encoded, may contain commas.
    if host.contains(',') && !host.starts_with(['/', '%']) {
        return Err(Error::refused(
            "a Postgres URL with several hosts is not supported; use one host name that follows the primary",
        ));
    }
    Ok(())
}
