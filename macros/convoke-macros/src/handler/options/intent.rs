use proc_macro2::{Ident, Span, TokenStream};
use quote::quote;

use crate::{attribute::Opt, root::Root};

/// The flags that state what a handler means. Each is named after its method of `HandlerIntent`.
#[derive(Default)]
pub(super) struct Intent(Vec<Ident>);

impl Intent {
    pub(super) fn take(&mut self, option: &Opt<'_>) -> syn::Result<()> {
        option.flag()?;
        self.0.push(option.name.clone());
        Ok(())
    }

    /// Where `every_node` was given.
    pub(super) fn every_node(&self) -> Option<Span> {
        self.0.iter().find(|flag| *flag == "every_node").map(Ident::span)
    }

    /// The place of each flag, and the function in `accepts` that checks its message.
    pub(super) fn accepts(&self) -> impl Iterator<Item = (Span, &'static str)> {
        self.0.iter().map(|flag| (flag.span(), if flag == "every_node" { "every_node" } else { "command" }))
    }

    /// The statement that follows the handler's registration, if it has any of the flags.
    pub(super) fn statement(&self, root: &Root) -> Option<TokenStream> {
        let flags = &self.0;
        (!flags.is_empty())
            .then(|| quote!(__registry.set_intent(#root::wiring::HandlerIntent::NONE #(.#flags())*);))
    }
}
