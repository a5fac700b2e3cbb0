//! Convoke's derive macros and attributes. Use them through the `convoke` crate, which re-exports them.
//!
//! - [`Command`](macro@Command), [`Query`](macro@Query) and [`Event`](macro@Event) define messages.
//! - [`handler`](macro@handler) and [`handlers`](macro@handlers) define handlers.
//! - [`Service`](macro@Service) builds a handler struct from the app's state.
//!
//! Each macro reports all mistakes in an item together, each on the offending token.

use proc_macro::TokenStream;

mod attribute;
mod errors;
mod handler;
mod handlers;
mod message;
mod root;
mod service;
mod shape;
mod wire_name;

#[cfg_attr(not(doctest), doc = include_str!("../docs/command.md"))]
#[proc_macro_derive(Command, attributes(command))]
pub fn command(input: TokenStream) -> TokenStream {
    message::expand(input.into(), message::Kind::Command).into()
}

#[cfg_attr(not(doctest), doc = include_str!("../docs/query.md"))]
#[proc_macro_derive(Query, attributes(query))]
pub fn query(input: TokenStream) -> TokenStream {
    message::expand(input.into(), message::Kind::Query).into()
}

#[cfg_attr(not(doctest), doc = include_str!("../docs/event.md"))]
#[proc_macro_derive(Event, attributes(event))]
pub fn event(input: TokenStream) -> TokenStream {
    message::expand(input.into(), message::Kind::Event).into()
}

#[cfg_attr(not(doctest), doc = include_str!("../docs/service.md"))]
#[proc_macro_derive(Service, attributes(service))]
pub fn service(input: TokenStream) -> TokenStream {
    service::expand(input.into()).into()
}

/// Marks an `impl` block whose `#[handler]` methods are message handlers.
///
/// The methods are not modified, so you can still call them directly. See [`handler`](macro@handler) for
/// their options. If another crate re-exports `convoke`, use `#[handlers(crate = "..")]`.
#[proc_macro_attribute]
pub fn handlers(args: TokenStream, item: TokenStream) -> TokenStream {
    handlers::expand(args.into(), item.into()).into()
}

#[cfg_attr(not(doctest), doc = include_str!("../docs/handler.md"))]
#[doc(alias = "consumer")]
#[doc(alias = "subscriber")]
#[doc(alias = "consumer group")]
#[doc(alias = "projection")]
#[proc_macro_attribute]
pub fn handler(args: TokenStream, item: TokenStream) -> TokenStream {
    handler::expand(args.into(), item.into()).into()
}
