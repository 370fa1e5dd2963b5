//! Shortens the build of `#[async_trait]` implementations. It is not a public API.
//!
//! `async_trait` gives each method lifetime bounds of its own. Under those, rustc cannot reuse its
//! proof that a type is `Send`, so it walks a whole database client again for every method. In a
//! store, that is about a third of the compile time.

use proc_macro::TokenStream;
use quote::{ToTokens, format_ident, quote};
use syn::visit_mut::VisitMut;
use syn::{
    FnArg, Ident, ImplItem, ImplItemFn, ItemImpl, Lifetime, Pat, parse_macro_input, parse_quote,
};

/// Moves the body of each async method into an inherent method without lifetime bounds, which the
/// trait's method calls. It adds no allocation, and removing it changes only the compile time.
///
/// Write it below `#[async_trait]`. It does not compile on a foreign type, or if a method names an
/// associated type through `Self`.
#[proc_macro_attribute]
pub fn outline(_: TokenStream, item: TokenStream) -> TokenStream {
    let mut block = parse_macro_input!(item as ItemImpl);
    let path = block.trait_.as_ref().map(|(path, _)| path);
    let Some(implemented) = path.and_then(|path| path.segments.last()) else {
        return quote!(compile_error!("#[outline] needs a trait implementation");).into();
    };
    let prefix = implemented.ident.to_string().to_lowercase();
    let bodies: Vec<_> = block
        .items
        .iter_mut()
        .filter_map(|item| match item {
            ImplItem::Fn(method) if has_only_lifetime_bounds(method) => {
                let name = format_ident!("outlined_{prefix}_{}", method.sig.ident);
                Some(move_body(method, name))
            }
            _ => None,
        })
        .collect();
    let (parameters, _, bounds) = block.generics.split_for_impl();
    let own_type = &block.self_ty;
    quote!(#block impl #parameters #own_type #bounds { #(#bodies)* }).into()
}

fn has_only_lifetime_bounds(method: &ImplItemFn) -> bool {
    let generics = &method.sig.generics;
    generics.where_clause.is_some() && generics.lifetimes().count() == generics.params.len()
}

/// Makes `method` call a new method `name`, and returns that one.
fn move_body(method: &mut ImplItemFn, name: Ident) -> ImplItemFn {
    let mut outlined = method.clone();
    let inputs = method.sig.inputs.iter_mut().enumerate();
    let arguments = inputs.map(|(position, input)| match input {
        FnArg::Receiver(receiver) => receiver.self_token.to_token_stream(),
        FnArg::Typed(argument) => {
            if let Pat::Wild(_) = *argument.pat {
                let unused = format_ident!("unused_{position}");
                *argument.pat = parse_quote!(#unused);
            }
            // `async_trait` has replaced every other pattern with a name.
            argument.pat.to_token_stream()
        }
    });
    method.block = parse_quote!({ Self::#name(#(#arguments),*) });

    let declared = method.sig.generics.lifetimes();
    MergeLifetimes(declared.map(|one| one.lifetime.clone()).collect())
        .visit_impl_item_fn_mut(&mut outlined);
    outlined.sig.generics = parse_quote!(<'call>);
    outlined.sig.ident = name;
    outlined
}

/// Replaces these lifetimes with one, which needs no bounds.
struct MergeLifetimes(Vec<Lifetime>);

impl VisitMut for MergeLifetimes {
    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if self.0.contains(lifetime) {
            *lifetime = parse_quote!('call);
        }
    }
}
