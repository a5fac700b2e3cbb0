//! Which client a request comes from, also through proxies.

use std::net::{IpAddr, SocketAddr};

use axum::extract::{ConnectInfo, Request};
use ipnet::IpNet;

use super::GuardError;

/// The header in which a proxy names the client whose request it hands on.
const FORWARDED_FOR: &str = "x-forwarded-for";

/// The proxies that are believed when they say whose request they hand on.
#[derive(Debug, Clone, Default)]
pub(super) struct TrustedProxies(Vec<IpNet>);

impl TrustedProxies {
    pub(super) fn parse(proxies: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self, GuardError> {
        let proxy = |text: &str| match text.parse::<IpAddr>() {
            Ok(address) => Some(address.to_canonical().into()),
            Err(_) => text.parse().ok(),
        };
        let proxies = proxies.into_iter().map(|text| proxy(text.as_ref().trim()));
        let proxies: Option<_> = proxies.collect();
        proxies.map(Self).ok_or(GuardError(
            "a trusted proxy must be an address such as 10.0.0.7, or a network such as 10.0.0.0/8",
        ))
    }

    /// The address that the request was first sent from, as far as trusted proxies know it.
    ///
    /// Each proxy appends the address that it was called from. So the list is read from its end, up to the first address
    /// that is not a trusted proxy's: what stands before it anybody may have written.
    pub(super) fn client(&self, request: &Request) -> Option<IpAddr> {
        let ConnectInfo(peer) = request.extensions().get::<ConnectInfo<SocketAddr>>()?;
        let mut client = peer.ip().to_canonical();
        let lines = request.headers().get_all(FORWARDED_FOR).iter().rev();
        for hop in lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b',')) {
            if !self.0.iter().any(|proxy| proxy.contains(&client)) {
                break;
            }
            let Some(before) = std::str::from_utf8(hop).ok().and_then(address) else { break };
            client = before;
        }
        Some(client)
    }
}

/// An address, which some proxies give with its port.
fn address(text: &str) -> Option<IpAddr> {
    let text = text.trim();
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let address = bare.parse().or_else(|_| text.parse::<SocketAddr>().map(|address| address.ip()));
    address.ok().map(|address| address.to_canonical())
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[track_caller]
    fn check(peer: &str, lines: &[&str], client: &str) {
        let proxies = TrustedProxies::parse(["::ffff:10.0.0.7", "10.1.0.0/16", "fd00::/8"]).expect("proxies");
        let peer: SocketAddr = peer.parse().expect("an address");
        let request =
            lines.iter().fold(Request::get("/"), |request, line| request.header(FORWARDED_FOR, *line));
        let request = request.extension(ConnectInfo(peer)).body(Body::empty()).expect("a request");
        assert_eq!(proxies.client(&request), client.parse().ok(), "{lines:?}");
    }

    #[test]
    fn a_trusted_proxy_says_whose_request_it_is_and_nobody_else_does() {
        check("10.0.0.7:9", &["203.0.113.1"], "203.0.113.1");
        check("[::ffff:10.0.0.7]:9", &["203.0.113.1"], "203.0.113.1");
        check("10.0.0.8:9", &["203.0.113.1"], "10.0.0.8");
        check("10.0.0.7:9", &[], "10.0.0.7");
    }

    #[test]
    fn what_a_client_wrote_itself_is_not_believed() {
        check("10.0.0.7:9", &["198.51.100.1, 203.0.113.1"], "203.0.113.1");
        check("10.0.0.7:9", &["198.51.100.1", "203.0.113.1"], "203.0.113.1");
        check("10.0.0.7:9", &["198.51.100.1, nonsense"], "10.0.0.7");
    }

    #[test]
    fn proxies_behind_proxies_are_passed_over() {
        check("10.0.0.7:9", &["198.51.100.1, 203.0.113.1:4711, fd00::1,10.1.2.3"], "203.0.113.1");
        check("10.0.0.7:9", &["10.1.0.1,10.1.0.2"], "10.1.0.1");
        check("10.0.0.7:9", &["[2001:db8::1]:4711"], "2001:db8::1");
        check("10.0.0.7:9", &["[2001:db8::1]"], "2001:db8::1");
    }
}
