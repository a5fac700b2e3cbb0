use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote_spanned};
use syn::{
    Attribute, FnArg, GenericArgument, Ident, PathArguments, PathSegment, ReturnType, Signature, Type,
    TypeReference, spanned::Spanned,
};

use crate::{attribute::is_handler, errors::Errors, root::Root};

/// A handler's signature, checked.
pub(crate) struct Shape<'a> {
    pub(crate) name: &'a Ident,
    pub(crate) message: &'a Type,
    /// The first argument, if it is a slice of `message`.
    pub(crate) batch: Option<&'a Type>,
    pub(crate) rest: Vec<Arg<'a>>,
    /// Where a mismatch of the outcome is reported.
    pub(crate) output: Span,
}

/// An argument after the message.
pub(crate) enum Arg<'a> {
    Context(&'a TypeReference),
    Extractor(&'a Type),
}

impl<'a> Shape<'a> {
    /// A method in a `#[handlers]` block.
    pub(crate) fn of_method(signature: &'a Signature, errors: &mut Errors) -> Option<Self> {
        let mut args = signature.inputs.iter();
        match signature.inputs.first() {
            Some(FnArg::Receiver(receiver)) => {
                args.next();
                match &*receiver.ty {
                    Type::Reference(reference) if reference.mutability.is_none() => {}
                    _ => errors.on(receiver, "a handler takes `&self`, because it runs concurrently"),
                }
            }
            _ => errors.on(
                &signature.ident,
                "a handler in a `#[handlers]` block takes `&self` first: without it, make it a free function",
            ),
        }
        let shape = Self::of(signature, &mut args, errors)?;
        for arg in &shape.rest {
            if let Arg::Extractor(ty) = arg {
                errors.on(
                    ty,
                    "a handler method takes only its message and `cx: &Context`: make other dependencies fields of the \
                     service",
                );
            }
        }
        Some(shape)
    }

    /// A free function.
    pub(crate) fn of_function(signature: &'a Signature, errors: &mut Errors) -> Option<Self> {
        Self::of(signature, &mut signature.inputs.iter(), errors)
    }

    /// What holds for methods and functions alike.
    fn of(
        signature: &'a Signature,
        args: &mut dyn Iterator<Item = &'a FnArg>,
        errors: &mut Errors,
    ) -> Option<Self> {
        qualifiers(signature, errors);
        let output = output(signature, errors);
        let (message, batch) = match args.next() {
            Some(FnArg::Typed(arg)) => match element(&arg.ty) {
                Some(element) => (message(element, errors)?, Some(&*arg.ty)),
                None => (message(&arg.ty, errors)?, None),
            },
            _ => {
                errors
                    .on(&signature.ident, "a handler takes its message, then `cx: &Context` if it needs it");
                return None;
            }
        };
        let rest = args.filter_map(|arg| match arg {
            FnArg::Typed(arg) => rest(&arg.ty, errors),
            FnArg::Receiver(_) => None,
        });
        let rest: Vec<_> = rest.collect();
        if let Some(later) = misplaced_message(message, &rest, &signature.output) {
            let (later, first) = (title(later), title(ungrouped(message)));
            errors.on(message, format!("the message comes first: move `{later}` before `{first}`"));
            return None;
        }
        for arg in rest.iter().filter(|_| batch.is_some()) {
            if let Arg::Context(context) = arg
                && is_context(&context.elem)
            {
                errors.on(
                    context,
                    "a `Context` belongs to one event: take `&BatchContext`, or take one event to stage messages or run steps",
                );
            }
        }
        Some(Self { name: &signature.ident, message, batch, rest, output })
    }

    /// The statement that prepares a batch handler's arguments, and the expressions for the message and the context.
    pub(crate) fn arguments(&self, root: &Root, span: Span) -> [TokenStream; 3] {
        if self.batch.is_none() {
            return [TokenStream::new(), quote_spanned!(span=> __message), quote_spanned!(span=> __cx)];
        }
        [
            quote_spanned!(span=> let __batch = #root::BatchContext::arguments(__message, __cx);),
            quote_spanned!(span=> &__batch.0),
            quote_spanned!(span=> &__batch.1),
        ]
    }
}

/// `#[handler]` is written once.
pub(crate) fn marked_once<'a>(others: impl Iterator<Item = &'a Attribute>, errors: &mut Errors) {
    for attribute in others.filter(|attribute| is_handler(attribute)) {
        errors.on(attribute, "`#[handler]` is given twice: one of them carries all the options");
    }
}

fn qualifiers(signature: &Signature, errors: &mut Errors) {
    if signature.asyncness.is_none() {
        errors.on(signature.fn_token, "a handler is an `async fn`");
    }
    if let Some(token) = &signature.unsafety {
        errors.on(token, "a handler cannot be `unsafe`: remove `unsafe`");
    }
    if !signature.generics.params.is_empty() {
        errors.on(&signature.generics, "a handler has no generics: it handles one message type");
    }
}

fn output(signature: &Signature, errors: &mut Errors) -> Span {
    if let ReturnType::Type(_, ty) = &signature.output {
        return ty.span();
    }
    let text = "a handler returns `Outcome<M>` for its message `M`, or `Handled` when that is an event";
    errors.on(&signature.ident, text);
    signature.ident.span()
}

/// The message, if it follows an extractor as a body does in axum.
fn misplaced_message<'a>(first: &Type, rest: &[Arg<'a>], output: &ReturnType) -> Option<&'a Type> {
    let mut later = rest.iter().filter_map(|arg| match arg {
        Arg::Extractor(ty) => Some(*ty),
        Arg::Context(_) => None,
    });
    match outcome_of(output) {
        Some(message) if message == ungrouped(first) => None,
        Some(message) => later.find(|ty| *ty == message),
        None => later.rfind(|ty| is_extractor(first) && !is_extractor(ty)),
    }
}

/// The `M` of `-> Outcome<M>`.
fn outcome_of(output: &ReturnType) -> Option<&Type> {
    let ReturnType::Type(_, ty) = output else { return None };
    let outcome = last_segment(ty).filter(|last| last.ident == "Outcome")?;
    let PathArguments::AngleBracketed(generics) = &outcome.arguments else { return None };
    let GenericArgument::Type(message) = generics.args.first()? else { return None };
    Some(ungrouped(message))
}

/// Judged by its name. A message may be called `State` or `Tx`, but it has no generics.
fn is_extractor(ty: &Type) -> bool {
    last_segment(ty).is_some_and(|last| {
        let names = if last.arguments.is_none() { ["AnyTx", "Mediator"] } else { ["State", "Tx"] };
        names.iter().any(|name| last.ident == name)
    })
}

fn last_segment(ty: &Type) -> Option<&PathSegment> {
    let Type::Path(path) = ungrouped(ty) else { return None };
    path.path.segments.last()
}

/// The type inside the invisible group in which `macro_rules!` passes a `$name:ty`.
fn ungrouped(ty: &Type) -> &Type {
    if let Type::Group(group) = ty { ungrouped(&group.elem) } else { ty }
}

/// The `M` of `&[M]`.
fn element(ty: &Type) -> Option<&Type> {
    let Type::Reference(TypeReference { mutability: None, elem, .. }) = ungrouped(ty) else { return None };
    if let Type::Slice(slice) = ungrouped(elem) { Some(&slice.elem) } else { None }
}

/// The first argument, when it can be a message.
fn message<'a>(ty: &'a Type, errors: &mut Errors) -> Option<&'a Type> {
    match ungrouped(ty) {
        Type::Reference(reference) if is_context(&reference.elem) => {
            errors.on(reference, "the message comes first, then the context");
        }
        Type::Reference(reference) => {
            let owned = title(&reference.elem);
            errors.on(reference, format!("a handler owns its message: take `{owned}`"));
        }
        Type::ImplTrait(generic) => {
            errors.on(generic, "a handler has no generics: it handles one message type")
        }
        _ => return Some(ty),
    }
    None
}

/// An argument after the message.
fn rest<'a>(ty: &'a Type, errors: &mut Errors) -> Option<Arg<'a>> {
    match ungrouped(ty) {
        Type::Reference(reference) if reference.mutability.is_some() => {
            errors.on(reference, "the context is shared: take `&Context`");
        }
        Type::Reference(reference) => return Some(Arg::Context(reference)),
        Type::ImplTrait(generic) => {
            errors.on(generic, "a handler has no generics: name the type of the argument")
        }
        ty if is_context(ty) => errors.on(ty, "the context is borrowed: take `&Context`"),
        ty => return Some(Arg::Extractor(ty)),
    }
    None
}

/// Judged by its name, which is all a macro sees.
fn is_context(ty: &Type) -> bool {
    last_segment(ty).is_some_and(|last| last.ident == "Context")
}

/// `Orders` for `my::Orders<S>`, for texts.
pub(crate) fn title(ty: &Type) -> String {
    match ty {
        Type::Path(path) => path.path.segments.last().map(|last| last.ident.to_string()).unwrap_or_default(),
        ty => ty.to_token_stream().to_string(),
    }
}
