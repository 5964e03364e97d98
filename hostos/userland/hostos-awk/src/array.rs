//! Associative arrays, and the orders in which they are traversed.

use std::cell::{Cell, RefCell};
use std::cmp::Ordering;
use std::rc::Rc;

use indexmap::IndexMap;

use crate::value::{Text, Value};
use crate::{Error, format, shown};

#[derive(Debug, Default)]
pub(crate) struct Array {
    pub(crate) elements: RefCell<IndexMap<Text, Value>>,
    /// Whether the value is known to be an array. When an unset variable is passed to a function, this flag starts as
    /// false. It becomes true once the caller or the function uses the variable as an array.
    pub(crate) is_used: Cell<bool>,
}

impl Array {
    pub(crate) fn get(&self, key: &[u8]) -> Option<Value> {
        self.elements.borrow().get(&key.to_vec()).cloned()
    }

    pub(crate) fn set(&self, key: impl Into<Vec<u8>>, value: Value) {
        self.elements.borrow_mut().insert(Rc::new(key.into()), value);
    }

    /// Replaces all elements with `values`, numbered from `first`.
    pub(crate) fn fill(&self, first: usize, values: impl IntoIterator<Item = Value>) {
        let keys = (first..).map(|number| Rc::new(number.to_string().into_bytes()));
        *self.elements.borrow_mut() = keys.zip(values).collect();
    }

    /// Returns the keys, whose order POSIX leaves unspecified. If all keys are integers, they ascend, as scripts
    /// written for gawk expect. Otherwise they are in insertion order, unless a key was deleted.
    pub(crate) fn keys(&self) -> Vec<Text> {
        let mut keys: Vec<Text> = self.elements.borrow().keys().cloned().collect();
        let integer = |key: &Text| str::from_utf8(key).ok()?.parse::<i64>().ok();
        if keys.iter().all(|key| integer(key).is_some()) {
            keys.sort_by_cached_key(integer);
        }
        keys
    }

    /// Returns the elements in one of gawk's orders, such as `@val_num_desc`.
    pub(crate) fn sorted(&self, order: &[u8]) -> Result<Vec<(Text, Value)>, Error> {
        type Element = (Text, Value);
        let (key, is_descending) = match order.strip_suffix(b"_desc") {
            Some(key) => (key, true),
            None => (order.strip_suffix(b"_asc").unwrap_or_default(), false),
        };
        let compare: fn(&Element, &Element) -> Ordering = match key {
            b"@ind_str" => |_, _| Ordering::Equal,
            b"@ind_num" => |a, b| by_number(&Value::Text(a.0.clone()), &Value::Text(b.0.clone())),
            b"@val_str" => |a, b| by_text(&a.1, &b.1),
            b"@val_num" => |a, b| by_number(&a.1, &b.1).then_with(|| by_text(&a.1, &b.1)),
            b"@val_type" => |a, b| match (a.1.as_number(), b.1.as_number()) {
                (Some(a), Some(b)) => a.total_cmp(&b),
                (x, y) => x.is_none().cmp(&y.is_none()).then_with(|| by_text(&a.1, &b.1)),
            },
            _ => {
                let order = shown(order);
                return Err(Error::Failed(format!(
                    "sorting by `{order}` is not supported; use one like @val_num_asc"
                )));
            }
        };
        let mut elements: Vec<Element> = self.elements.borrow().clone().into_iter().collect();
        elements.sort_by(|a, b| compare(a, b).then_with(|| a.0.cmp(&b.0)));
        if is_descending {
            elements.reverse();
        }
        Ok(elements)
    }
}

fn by_number(a: &Value, b: &Value) -> Ordering {
    a.to_number().total_cmp(&b.to_number())
}

fn by_text(a: &Value, b: &Value) -> Ordering {
    format::to_text(a, &Value::Unset).cmp(&format::to_text(b, &Value::Unset))
}
