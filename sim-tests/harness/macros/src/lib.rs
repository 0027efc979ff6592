//! The attribute `#[test]` of `quorate-test-harness`. Attributes need a crate of their own.

use proc_macro::TokenStream;
use quote::quote;
use syn::{ItemFn, MetaNameValue, parse_macro_input};

/// Registers a function as a test. `#[ignore = "reason"]` or
/// `#[release_tier(covered_by = "other check")]` may follow.
///
/// An `async` function runs on one thread, or on the runtime that the arguments describe, which are
/// those of `#[tokio::main]`.
#[proc_macro_attribute]
pub fn test(arguments: TokenStream, function: TokenStream) -> TokenStream {
    let function = parse_macro_input!(function as ItemFn);
    let expanded = expand(arguments, function);
    expanded.unwrap_or_else(|error| error.into_compile_error().into())
}

fn expand(arguments: TokenStream, mut function: ItemFn) -> syn::Result<TokenStream> {
    if let Some(attribute) = function.attrs.iter().find(|it| it.path().is_ident("should_panic")) {
        return Err(syn::Error::new_spanned(attribute, "not supported: use `catch_unwind`"));
    }
    let mut ignored = quote!(None);
    for attribute in function.attrs.extract_if(.., |it| it.path().is_ident("ignore")) {
        let reason = &attribute.meta.require_name_value()?.value;
        ignored = quote!(Some(#reason));
    }
    let mut covered_by = quote!(None);
    for attribute in function.attrs.extract_if(.., |it| it.path().is_ident("release_tier")) {
        let MetaNameValue { path, value, .. } = attribute.parse_args()?;
        if !path.is_ident("covered_by") {
            return Err(syn::Error::new_spanned(path, "expected `covered_by`"));
        }
        covered_by = quote!(Some(#value));
    }
    let runtime = function.sig.asyncness.map(|_| match arguments.is_empty() {
        true => quote!(flavor = "current_thread"),
        false => arguments.into(),
    });
    let runtime = runtime.map(|arguments| quote!(#[::tokio::main(#arguments)]));
    let name = &function.sig.ident;
    let expanded = quote! {
        #runtime
        #function
        ::quorate_test_harness::submit! {
            ::quorate_test_harness::Test {
                path: concat!(module_path!(), "::", stringify!(#name)),
                ignored: #ignored,
                covered_by: #covered_by,
                function: #name,
            }
        }
    };
    Ok(expanded.into())
}
