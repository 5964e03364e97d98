//! Expands `macro_rules!` macros, because some public types are declared through them, such as Ignition's sections and
//! kv's errors.

use std::collections::BTreeMap;

use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::parse::discouraged::Speculative;
use syn::parse::{ParseStream, Parser};

use crate::outline::is_punct;

/// One element of a macro rule's pattern or expansion.
enum Part {
    Token(TokenTree),
    Group(Delimiter, Vec<Part>),
    /// A variable, with its fragment specifier if it is on the rule's left side.
    Variable(String, Option<String>),
    /// A repetition and its separator.
    Repetition(Vec<Part>, Option<TokenTree>),
}

/// The tokens that each macro variable matched, keyed by its name and its index in each enclosing repetition.
type Bindings = BTreeMap<(String, Vec<usize>), TokenStream>;

/// The output of the first rule that matches.
pub(crate) fn expand(rules: &TokenStream, arguments: &TokenStream) -> Option<TokenStream> {
    let rules: Vec<TokenTree> = rules.clone().into_iter().collect();
    rules.split(|token| is_punct(token, ';')).find_map(|rule| {
        let [TokenTree::Group(left), .., TokenTree::Group(right)] = rule else { return None };
        let pattern = parts(left.stream(), true)?;
        let parser = |input: ParseStream<'_>| bind(&pattern, input, &[]);
        let bindings = parser.parse2(arguments.clone()).ok()?;
        Some(transcribe(&parts(right.stream(), false)?, &bindings, &[]))
    })
}

fn parts(tokens: TokenStream, is_left: bool) -> Option<Vec<Part>> {
    let mut tokens = tokens.into_iter().peekable();
    let mut found = Vec::new();
    while let Some(token) = tokens.next() {
        found.push(match token {
            TokenTree::Group(group) => Part::Group(group.delimiter(), parts(group.stream(), is_left)?),
            token if !is_punct(&token, '$') => Part::Token(token),
            _ => match tokens.next()? {
                TokenTree::Group(group) => {
                    let separator = tokens.next_if(|next| !"*+?".chars().any(|sign| is_punct(next, sign)));
                    tokens.next();
                    Part::Repetition(parts(group.stream(), is_left)?, separator)
                }
                TokenTree::Ident(name) if name == "crate" => Part::Token(name.into()),
                name if is_left => Part::Variable(name.to_string(), Some(tokens.nth(1)?.to_string())),
                name => Part::Variable(name.to_string(), None),
            },
        });
    }
    Some(found)
}

fn bind(pattern: &[Part], input: ParseStream<'_>, rounds: &[usize]) -> syn::Result<Bindings> {
    let mut bindings = Bindings::new();
    for part in pattern {
        match part {
            Part::Token(token) => expect(token, input)?,
            Part::Group(_, inner) => {
                let parser = |input: ParseStream<'_>| bind(inner, input, rounds);
                bindings.extend(parser.parse2(input.parse::<Group>()?.stream())?);
            }
            Part::Variable(name, specifier) => {
                bindings.insert((name.clone(), rounds.to_vec()), fragment(specifier.as_deref(), input)?);
            }
            Part::Repetition(inner, separator) => {
                for round in (0..).take_while(|_| !input.is_empty()) {
                    let ahead = input.fork();
                    if round > 0 && separator.as_ref().is_some_and(|it| expect(it, &ahead).is_err()) {
                        break;
                    }
                    let Ok(more) = bind(inner, &ahead, &[rounds, &[round]].concat()) else { break };
                    bindings.extend(more);
                    input.advance_to(&ahead);
                }
            }
        }
    }
    Ok(bindings)
}

fn expect(token: &TokenTree, input: ParseStream<'_>) -> syn::Result<()> {
    let found: TokenTree = input.parse()?;
    if found.to_string() == token.to_string() { Ok(()) } else { Err(input.error("another token")) }
}

fn fragment(specifier: Option<&str>, input: ParseStream<'_>) -> syn::Result<TokenStream> {
    Ok(match specifier {
        Some("expr") => input.parse::<syn::Expr>()?.into_token_stream(),
        Some("ident") => input.parse::<syn::Ident>()?.into_token_stream(),
        Some("item") => input.parse::<syn::Item>()?.into_token_stream(),
        Some("literal") => input.parse::<syn::Lit>()?.into_token_stream(),
        Some("meta") => input.parse::<syn::Meta>()?.into_token_stream(),
        Some("path" | "ty") => input.parse::<syn::Type>()?.into_token_stream(),
        Some("vis") => input.parse::<syn::Visibility>()?.into_token_stream(),
        _ => input.parse::<TokenTree>()?.into(),
    })
}

fn transcribe(template: &[Part], bindings: &Bindings, rounds: &[usize]) -> TokenStream {
    let tokens = |part: &Part| match part {
        Part::Token(token) => token.to_token_stream(),
        Part::Group(delimiter, inner) => {
            Group::new(*delimiter, transcribe(inner, bindings, rounds)).into_token_stream()
        }
        Part::Variable(name, _) => {
            let at_depth = |depth| bindings.get(&(name.clone(), rounds[..depth].to_vec()));
            (0..=rounds.len()).find_map(at_depth).into_token_stream()
        }
        Part::Repetition(inner, separator) => (0..)
            .map(|round| [rounds, &[round]].concat())
            .take_while(|rounds| is_bound(inner, bindings, rounds))
            .map(|rounds| transcribe(inner, bindings, &rounds))
            .reduce(|earlier, next| quote!(#earlier #separator #next))
            .unwrap_or_default(),
    };
    template.iter().map(tokens).collect()
}

fn is_bound(template: &[Part], bindings: &Bindings, rounds: &[usize]) -> bool {
    template.iter().any(|part| match part {
        Part::Token(_) => false,
        Part::Group(_, inner) => is_bound(inner, bindings, rounds),
        Part::Variable(name, _) => bindings.contains_key(&(name.clone(), rounds.to_vec())),
        Part::Repetition(inner, _) => is_bound(inner, bindings, &[rounds, &[0]].concat()),
    })
}
