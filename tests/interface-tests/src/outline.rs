//! Reduces source code to its declarations. Parsing bodies, tests and documentation would take most of the time.

use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};

const KEYWORDS: [&str; 8] = ["fn", "use", "impl", "struct", "enum", "mod", "trait", "type"];

/// The items in `tokens`, without bodies, tests, private functions and private constants.
pub(crate) fn outline(tokens: TokenStream) -> TokenStream {
    items(tokens, false)
}

fn items(tokens: TokenStream, are_public: bool) -> TokenStream {
    let mut tokens = tokens.into_iter();
    let mut kept = Vec::new();
    while let Some(item) = RawItem::read(&mut tokens) {
        kept.extend(item.reduced(are_public));
    }
    kept.into_iter().collect()
}

#[derive(Default)]
struct RawItem {
    attributes: Vec<TokenTree>,
    is_for_tests: bool,
    /// One of [`KEYWORDS`], `!` for a macro, or `=` for a constant.
    kind: Option<&'static str>,
    /// The item's tokens, up to its closing brace or semicolon.
    tokens: Vec<TokenTree>,
}

impl RawItem {
    fn read(input: &mut impl Iterator<Item = TokenTree>) -> Option<Self> {
        let mut item = Self::default();
        loop {
            let token = input.next()?;
            if item.tokens.is_empty() && is_punct(&token, '#') {
                let attribute = input.find(|it| !is_punct(it, '!'))?;
                item.add_attribute(token, attribute);
                continue;
            }
            item.kind = item.kind.or_else(|| kind(&token));
            let is_body =
                inside(&token, Delimiter::Brace).is_some() && !matches!(item.kind, Some("use" | "="));
            let is_last = is_body || is_punct(&token, ';');
            item.tokens.push(token);
            if is_last {
                return Some(item);
            }
        }
    }

    fn add_attribute(&mut self, hash: TokenTree, attribute: TokenTree) {
        let name = inside(&attribute, Delimiter::Bracket).and_then(|it| it.into_iter().next());
        match name.map(|it| it.to_string()).as_deref() {
            Some("cfg") => self.is_for_tests |= attribute.to_string().replace(' ', "") == "[cfg(test)]",
            Some("derive" | "non_exhaustive" | "macro_export") => self.attributes.extend([hash, attribute]),
            _ => {}
        }
    }

    fn reduced(mut self, is_in_trait: bool) -> Vec<TokenTree> {
        let is_public = is_in_trait || self.is_public();
        let is_private_value = !is_public && matches!(self.kind, Some("fn" | "="));
        if self.is_for_tests || is_private_value {
            return Vec::new();
        }
        let last = self.tokens.last_mut().expect("an item ends with a token");
        if let Some(body) = inside(last, Delimiter::Brace) {
            let body = match self.kind {
                Some("!") => body,
                Some("mod" | "impl") => items(body, false),
                Some("trait") if is_public => items(body, true),
                Some("struct" | "enum") if is_public => body,
                _ => TokenStream::new(),
            };
            *last = Group::new(Delimiter::Brace, body).into();
        }
        self.attributes.extend(self.tokens);
        self.attributes
    }

    fn is_public(&self) -> bool {
        let [TokenTree::Ident(first), second, ..] = &self.tokens[..] else { return false };
        first == "pub" && inside(second, Delimiter::Parenthesis).is_none()
    }
}

fn kind(token: &TokenTree) -> Option<&'static str> {
    match token {
        TokenTree::Ident(word) => KEYWORDS.into_iter().find(|keyword| word == keyword),
        _ if is_punct(token, '!') => Some("!"),
        _ if is_punct(token, '=') => Some("="),
        _ => None,
    }
}

pub(crate) fn is_punct(token: &TokenTree, sign: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == sign)
}

fn inside(token: &TokenTree, delimiter: Delimiter) -> Option<TokenStream> {
    match token {
        TokenTree::Group(group) if group.delimiter() == delimiter => Some(group.stream()),
        _ => None,
    }
}
