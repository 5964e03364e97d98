//! The subset of Go's text/template that `--format` and unit scripts use, evaluated over JSON values.
//!
//! The supported syntax is: text; `{{.Field.Path}}`, `{{.}}`, `{{$}}`, `{{(pipe).Field}}`; pipes; variables (`:=`,
//! `=`); `if`, `range` (also `$k, $v :=`) and `with`, each with `else` and `else if`; `break`, `continue`; comments and
//! the `{{- -}}` trims. The supported functions are Go's `and or not eq ne lt le gt ge index slice len print println
//! printf`, and the docker client's `json prettyjson join split lower upper title pad truncate println`. Anything else
//! causes an error that names it, rather than wrong output.

mod functions;
mod lex;
mod parse;
mod print;
mod printf;
mod render;

pub use render::Missing;

/// A parsed template.
#[derive(Debug, Clone)]
pub struct Template {
    nodes: Vec<parse::Node>,
}

/// Why a template cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// The template has a syntax error.
    #[error("the template does not parse: {0}")]
    Parse(String),
    /// The template refers to a missing value, or uses a value of the wrong type.
    #[error("the template cannot be filled: {0}")]
    Fill(String),
}

impl TemplateError {
    /// The reason in [`Self::Parse`] for a `{{` without its `}}`. The Docker client reports this case in Go's words.
    pub const UNCLOSED_ACTION: &'static str = "an action is not closed";
}

impl Template {
    /// Parses a template.
    pub fn parse(text: &str) -> Result<Self, TemplateError> {
        parse::parse(&lex::lex(text)?).map(|nodes| Self { nodes })
    }

    /// Renders the template with a value.
    pub fn fill(&self, value: &serde_json::Value, missing: Missing) -> Result<String, TemplateError> {
        self.fill_with(value, missing, &serde_json::Value::Null)
    }

    /// Renders the template, and emulates method calls by lookups in `methods`. For example, `{{.Name "x"}}` yields
    /// `methods["Name"]["x"]`. A missing entry gives an empty string.
    pub fn fill_with(
        &self,
        value: &serde_json::Value,
        missing: Missing,
        methods: &serde_json::Value,
    ) -> Result<String, TemplateError> {
        render::render(&self.nodes, value, missing, methods)
    }
}

#[cfg(test)]
mod limit_tests;
#[cfg(test)]
mod tests;
