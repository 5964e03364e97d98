//! Converts EC2's XML to a JSON value so that serde can read it. `item` elements become arrays, and empty elements are
//! dropped.

use roxmltree::{Document, Node};
use serde_json::Value;

/// Converts an XML document to JSON. Returns `None` if the text is not a document with this root element.
pub(crate) fn parse(text: &str, root: &str) -> Option<Value> {
    let document = Document::parse(text).ok()?;
    let element = document.root_element();
    (element.tag_name().name() == root).then(|| convert(element).unwrap_or_default())
}

fn convert(node: Node<'_, '_>) -> Option<Value> {
    let children = node.children().filter(Node::is_element);
    match node.first_element_child() {
        None => node.text().filter(|text| !text.trim().is_empty()).map(Value::from),
        Some(first) if first.tag_name().name() == "item" => Some(children.filter_map(convert).collect()),
        Some(_) => {
            Some(children.filter_map(|child| Some((child.tag_name().name(), convert(child)?))).collect())
        }
    }
}
