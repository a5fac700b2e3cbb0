use proc_macro2::{Ident, Span, TokenStream};
use quote::quote;
use syn::{Error, LitStr};

use super::choice;
use crate::{attribute::Opt, errors::Errors, root::Root};

const DAY_SECONDS: u64 = 24 * 60 * 60;

/// The options that say when a handler runs by itself.
#[derive(Default)]
pub(super) struct Schedule {
    every: Option<(Span, u64)>,
    at: Option<(Span, (u8, u8))>,
    cron: Option<(Span, LitStr)>,
    zone: Option<(Span, LitStr)>,
    missed: Option<(Span, Ident)>,
}

impl Schedule {
    pub(super) fn take(&mut self, option: &Opt<'_>) -> syn::Result<()> {
        let span = option.name.span();
        match option.name.to_string().as_str() {
            "every" => {
                self.every = Some((span, DAY_SECONDS)); // a wrong one is blamed once, and not for what goes with it
                let text = "`every` is a whole number above 0 with its unit, up to a day: `30s`, `15m`, `6h` or `1d`. \
                    For other schedules, use `cron = \"..\"`";
                self.every = Some((span, read(option, "every = \"15m\"", seconds, text)?));
            }
            "at" => {
                let at = read(
                    option,
                    "at = \"00:10\"",
                    time,
                    "`at` is a time of the day from `00:00` to `23:59`",
                )?;
                self.at = Some((span, at));
            }
            "cron" => {
                let cron = option.string("cron = \"10 0 * * 1-5\"")?;
                let is_whole = cron.value().split_ascii_whitespace().count() == 5;
                let at = cron.span();
                self.cron = Some((span, cron));
                if !is_whole {
                    let text = "a cron expression has five fields: minute, hour, day of the month, month, day of the week";
                    return Err(Error::new(at, text));
                }
            }
            "zone" => self.zone = Some((span, option.string("zone = \"Europe/Berlin\"")?)),
            _ => {
                let missed = choice(option, [("run-once", "RunOnce"), ("skip", "Skip")])?;
                self.missed = Some((span, missed));
            }
        }
        Ok(())
    }

    /// Where the schedule is given.
    pub(super) fn span(&self) -> Option<Span> {
        self.every.as_ref().map(|(span, _)| *span).or(self.cron.as_ref().map(|(span, _)| *span))
    }

    /// Reports options that do not go together.
    pub(super) fn check(&self, errors: &mut Errors) {
        if let (Some((every, _)), Some((cron, _))) = (&self.every, &self.cron) {
            let text = "`every` and `cron` exclude each other: each is a whole schedule";
            errors.at(*every, text);
            errors.at(*cron, text);
            return;
        }
        let daily = matches!(self.every, Some((_, DAY_SECONDS)));
        if let Some((at, _)) = &self.at
            && !daily
        {
            errors.at(*at, "`at` goes with `every = \"1d\"`: it is a time of the day");
        }
        if let Some((zone, _)) = &self.zone
            && !daily
            && self.cron.is_none()
        {
            errors.at(
                *zone,
                "`zone` goes with `every = \"1d\"` or `cron`: other periods are the same in all zones",
            );
        }
        if let (Some((missed, _)), None) = (&self.missed, self.span()) {
            errors.at(*missed, "`missed` goes with `every` or `cron`: only a schedule can be missed");
        }
    }

    /// The value of `convoke::wiring::Schedule`. `None`: the handler has no schedule.
    pub(super) fn value(&self, root: &Root) -> Option<TokenStream> {
        let times = quote!(#root::wiring::ScheduleTimes);
        let zone = self.zone.as_ref().map_or_else(|| quote!("UTC"), |(_, zone)| quote!(#zone));
        let times = match (&self.cron, &self.every) {
            (Some((_, cron)), _) => quote!(#times::Cron { expression: #cron, zone: #zone }),
            (None, Some((_, DAY_SECONDS))) => {
                let (hour, minute) = self.at.map_or((0, 0), |(_, at)| at);
                quote!(#times::Daily { hour: #hour, minute: #minute, zone: #zone })
            }
            (None, Some((_, seconds))) => {
                quote!(#times::Every(#root::__private::Duration::from_secs(#seconds)))
            }
            (None, None) => return None,
        };
        let missed = self.missed.as_ref().map_or_else(|| quote!(RunOnce), |(_, missed)| quote!(#missed));
        Some(quote!(#root::wiring::Schedule { times: #times, missed: #root::wiring::OnMissed::#missed }))
    }
}

/// The value of an option, read from its text; `wrong` says what it should be.
fn read<T>(option: &Opt<'_>, example: &str, read: fn(&str) -> Option<T>, wrong: &str) -> syn::Result<T> {
    let value = option.string(example)?;
    read(&value.value()).ok_or_else(|| Error::new(value.span(), wrong))
}

fn seconds(text: &str) -> Option<u64> {
    let digits = text.find(|c: char| !c.is_ascii_digit())?;
    let (number, unit) = text.split_at(digits);
    let unit = match unit {
        "s" => 1,
        "m" => 60,
        "h" => 60 * 60,
        "d" => DAY_SECONDS,
        _ => return None,
    };
    number.parse::<u64>().ok()?.checked_mul(unit).filter(|seconds| (1..=DAY_SECONDS).contains(seconds))
}

/// Hour and minute.
fn time(text: &str) -> Option<(u8, u8)> {
    let (hour, minute) = text.split_once(':')?;
    let number = |text: &str, end: u8| {
        let two_digits = text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse().ok().filter(|number| two_digits && *number < end)
    };
    Some((number(hour, 24)?, number(minute, 60)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_is_a_number_and_a_unit_up_to_a_day() {
        for (text, expected) in [("1s", 1), ("15m", 900), ("6h", 21_600), ("1d", 86_400), ("24h", 86_400)] {
            assert_eq!(seconds(text), Some(expected), "{text}");
        }
        for text in ["", "1", "h", "0s", "2d", "25h", "500ms", "1.5h", "-1h", "18446744073709551615h"] {
            assert_eq!(seconds(text), None, "{text}");
        }
    }

    #[test]
    fn a_time_of_the_day_has_an_hour_and_a_minute() {
        for (text, expected) in [("00:10", (0, 10)), ("23:59", (23, 59))] {
            assert_eq!(time(text), Some(expected), "{text}");
        }
        for text in ["", "10", "24:00", "0:10", "00:60", "00:10:00", "+1:10"] {
            assert_eq!(time(text), None, "{text}");
        }
    }
}
