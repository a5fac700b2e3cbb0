use proc_macro2::{Span, TokenStream};
use quote::quote;
use syn::{Error, LitStr};

use crate::{attribute::Opt, errors::Errors, root::Root};

/// The options that a projection's handler may have beside `projection`. The kind of the message rules out the last two.
const BESIDE_PROJECTION: [&str; 5] = ["projection", "timeout", "crate", "reads", "fresh"];

/// The options that give a handler its part in a read model.
#[derive(Default)]
pub(super) struct ReadModel {
    pub(super) projection: Option<(Span, LitStr)>,
    reads: Option<(Span, LitStr)>,
    fresh: Option<Span>,
    /// The options that a projection's handler must not have.
    others: Vec<syn::Ident>,
}

impl ReadModel {
    pub(super) fn take(&mut self, option: &Opt<'_>) -> syn::Result<()> {
        let span = option.name.span();
        if option.name == "fresh" {
            option.flag()?;
            self.fresh = Some(span);
            return Ok(());
        }
        let name = option.string(&format!("{} = \"balances.v1\"", option.name))?;
        if !is_name(&name.value()) {
            return Err(Error::new(
                name.span(),
                "a projection's name is 1 to 64 letters, digits, `-`, `_` and `.`",
            ));
        }
        *(if option.name == "reads" { &mut self.reads } else { &mut self.projection }) = Some((span, name));
        Ok(())
    }

    /// Notes any valid option of the handler.
    pub(super) fn note(&mut self, option: &Opt<'_>) {
        if BESIDE_PROJECTION.iter().all(|allowed| option.name != allowed) {
            self.others.push(option.name.clone());
        }
    }

    pub(super) fn check(&self, errors: &mut Errors) {
        for name in self.others.iter().filter(|_| self.projection.is_some()) {
            let text = format!(
                "`{name}` and `projection` exclude each other: a projection applies its events in order on one node, and \
                retries until it succeeds"
            );
            errors.at(name.span(), &text);
        }
    }

    /// The place of each option, and the function in `accepts` that checks its message.
    pub(super) fn accepts(&self) -> impl Iterator<Item = (Span, &'static str)> {
        let projection = self.projection.as_ref().map(|(span, _)| (*span, "projection"));
        let reads = self.reads.as_ref().map(|(span, _)| *span).into_iter().chain(self.fresh);
        projection.into_iter().chain(reads.map(|span| (span, "reads")))
    }

    /// The statement that follows the handler's registration, if it has any of the options.
    pub(super) fn statement(&self, root: &Root) -> Option<TokenStream> {
        let projection = self.projection.as_ref().map(|(_, name)| quote!(.projection(#name)));
        let reads = self.reads.as_ref().map(|(_, name)| quote!(.reads(#name)));
        let fresh = self.fresh.map(|_| quote!(.fresh()));
        let options = quote!(#projection #reads #fresh);
        (!options.is_empty())
            .then(|| quote!(__registry.set_read_options(#root::wiring::ReadOptions::NONE #options);))
    }
}

fn is_name(text: &str) -> bool {
    (1..=64).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}
