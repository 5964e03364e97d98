//! Go's `printf` for the verbs that templates use.

use std::fmt::Write;

use serde_json::Value;

use crate::TemplateError;
use crate::print::print;

/// The maximum field width. A larger width is certainly a mistake.
const WIDEST: usize = 4096;

/// The modifiers between `%` and the verb: `-`, `0`, width and precision.
#[derive(Default)]
struct Layout {
    left: bool,
    zeros: bool,
    width: usize,
    precision: Option<usize>,
}

pub(crate) fn printf(format: &str, values: &[Value]) -> Result<String, TemplateError> {
    let mut out = String::new();
    let mut values = values.iter();
    let mut chars = format.chars().peekable();
    while let Some(c) = chars.next() {
        if c != '%' {
            out.push(c);
            continue;
        }
        let layout = layout(&mut chars);
        let verb = chars.next().unwrap_or('%');
        if verb == '%' {
            out.push('%');
            continue;
        }
        let value =
            values.next().ok_or_else(|| TemplateError::Fill(format!("printf has no value for %{verb}")))?;
        out.push_str(&layout.pad(&shown(verb, value, layout.precision)?));
    }
    Ok(out)
}

fn layout(chars: &mut std::iter::Peekable<std::str::Chars<'_>>) -> Layout {
    let mut layout = Layout::default();
    while let Some(flag) = chars.next_if(|c| "-+# 0".contains(*c)) {
        layout.left |= flag == '-';
        layout.zeros |= flag == '0';
    }
    let mut number = || {
        let mut digits = String::new();
        while let Some(digit) = chars.next_if(char::is_ascii_digit) {
            digits.push(digit);
        }
        let dot = chars.next_if_eq(&'.').is_some();
        (digits.parse().unwrap_or(0).min(WIDEST), dot)
    };
    let (width, dot) = number();
    layout.width = width;
    layout.precision = dot.then(|| number().0);
    layout
}

impl Layout {
    fn pad(&self, text: &str) -> String {
        let width = self.width;
        match (self.left, self.zeros) {
            (true, _) => format!("{text:<width$}"),
            (false, true) => format!("{text:0>width$}"),
            (false, false) => format!("{text:>width$}"),
        }
    }
}

fn shown(verb: char, value: &Value, precision: Option<usize>) -> Result<String, TemplateError> {
    let cut = |text: String| match precision {
        Some(max_chars) => text.chars().take(max_chars).collect(),
        None => text,
    };
    Ok(match verb {
        's' | 'v' => cut(print(value)),
        'd' | 't' => print(value),
        'q' => Value::String(cut(print(value))).to_string(),
        'f' => format!("{:.*}", precision.unwrap_or(6), value.as_f64().unwrap_or_default()),
        'x' => match value.as_i64() {
            Some(number) => format!("{number:x}"),
            None => print(value).bytes().fold(String::new(), |mut hex, byte| {
                // Writing to memory does not fail.
                let _ = write!(hex, "{byte:02x}");
                hex
            }),
        },
        other => return Err(TemplateError::Fill(format!("printf does not know %{other}"))),
    })
}
