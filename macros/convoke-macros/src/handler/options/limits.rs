use proc_macro2::TokenStream;
use quote::quote;
use syn::{Error, LitStr};

use crate::{attribute::Opt, root::Root};

/// The longest period of a rate.
const PERIOD_MS_MAX: u64 = 86_400_000;

/// The options that limit a handler across nodes.
#[derive(Default)]
pub(super) struct Limits {
    /// Runs, and their period in milliseconds.
    rate: Option<(u32, u64)>,
    rate_per_tenant: Option<(u32, u64)>,
    exclusive: Option<LitStr>,
}

impl Limits {
    pub(super) fn take(&mut self, option: &Opt<'_>) -> syn::Result<()> {
        if option.name != "exclusive" {
            let value = option.string(&format!("{} = \"10/s\"", option.name))?;
            let text =
                "a rate is a number of runs per period of at most a day: `10/s`, `500/m`, `1000/h` or `1/5s`";
            let limit = if option.name == "rate" { &mut self.rate } else { &mut self.rate_per_tenant };
            *limit = Some(rate(&value.value()).ok_or_else(|| Error::new(value.span(), text))?);
        } else {
            let name = option.string("exclusive = \"account\"")?;
            if !is_name(&name.value()) {
                return Err(Error::new(
                    name.span(),
                    "an `exclusive` name is 1 to 64 letters, digits, `-` and `_`",
                ));
            }
            self.exclusive = Some(name);
        }
        Ok(())
    }

    pub(super) fn value(&self, root: &Root) -> Option<TokenStream> {
        let rate =
            self.rate.map(|(runs, ms)| quote!(.rate(#runs, #root::__private::Duration::from_millis(#ms))));
        let per_tenant = self
            .rate_per_tenant
            .map(|(runs, ms)| quote!(.rate_per_tenant(#runs, #root::__private::Duration::from_millis(#ms))));
        let exclusive = self.exclusive.as_ref().map(|name| quote!(.exclusive(#name)));
        (rate.is_some() || per_tenant.is_some() || exclusive.is_some())
            .then(|| quote!(#root::wiring::HandlerLimits::NONE #rate #per_tenant #exclusive))
    }
}

fn is_name(text: &str) -> bool {
    (1..=64).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

fn rate(text: &str) -> Option<(u32, u64)> {
    let (runs, period) = text.split_once('/')?;
    let (runs, period) = (runs.trim().parse().ok().filter(|runs| *runs > 0)?, period.trim());
    let (count, unit) = period.split_at(period.find(|c: char| !c.is_ascii_digit())?);
    let count: u64 = if count.is_empty() { 1 } else { count.parse().ok()? };
    let unit = match unit {
        "ms" => 1,
        "s" => 1_000,
        "m" | "min" => 60_000,
        "h" => 3_600_000,
        "d" => PERIOD_MS_MAX,
        _ => return None,
    };
    Some((runs, count.checked_mul(unit).filter(|ms| (1..=PERIOD_MS_MAX).contains(ms))?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_runs_per_period() {
        for (text, expected) in [
            ("10/s", (10, 1_000)),
            ("500 / min", (500, 60_000)),
            ("1/5s", (1, 5_000)),
            ("3/d", (3, 86_400_000)),
        ] {
            assert_eq!(rate(text), Some(expected), "{text}");
        }
        for text in ["", "10", "10/", "/s", "0/s", "1.5/s", "-1/s", "10/0s", "10/2d", "10/5", "10/week"] {
            assert_eq!(rate(text), None, "{text}");
        }
    }
}
