//! Formats a directory and its descendants as JSON. This avoids recursion, because earlier releases stored keys of
//! unlimited depth.

use std::collections::HashMap;

use super::{Node, node::NodeJson};

/// Builds the response to a read of the node `top`. `below` holds its descendants, sorted by path. A descendant whose
/// parent directory is missing is omitted.
pub(super) fn answer(top: &Node, below: &[Node], recursive: bool, now_ms: i64) -> String {
    let mut children = HashMap::<&str, Vec<&Node>>::new();
    for node in below {
        let dir = node.path.rsplit_once('/').map_or("", |(dir, _)| dir);
        children.entry(if dir.is_empty() { "/" } else { dir }).or_default().push(node);
    }
    let mut out = String::from(r#"{"action":"get","node":"#);
    // The directories that are open, each with the children that it has left.
    let mut open: Vec<(&Node, std::vec::IntoIter<&Node>)> = Vec::new();
    let mut next = Some(top);
    loop {
        if let Some(node) = next {
            if out.ends_with('}') {
                out.push(',');
            }
            let head = NodeJson { modified_index: None, created_index: None, ..node.shown(now_ms) };
            out.push_str(&serde_json::to_string(&head).expect("names are text"));
            out.pop();
            let descends = node.dir && (recursive || open.is_empty());
            match descends.then(|| children.remove(node.path.as_str())).flatten() {
                Some(nodes) => {
                    out.push_str(r#","nodes":["#);
                    open.push((node, nodes.into_iter()));
                }
                None => close(&mut out, node),
            }
        } else if let Some((dir, _)) = open.pop() {
            out.push(']');
            close(&mut out, dir);
        }
        let Some((_, left)) = open.last_mut() else { return out + "}" };
        next = left.next();
    }
}

fn close(out: &mut String, node: &Node) {
    if node.path != "/" {
        out.push_str(&format!(r#","modifiedIndex":{},"createdIndex":{}"#, node.modified, node.created));
    }
    out.push('}');
}
