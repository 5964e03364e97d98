//! Expands the transformations `${name@LETTER}`.

use super::operators::change_case;
use super::parameter::{Operand, is_variable, require};
use crate::escapes::{self, Dialect};
use crate::place::Place;
use crate::value::quoted_key;
use crate::variables::{Attribute, Variable};
use crate::{Bytes, Encoding, Host, Result, arithmetic, quote};

pub(super) fn apply(host: &mut dyn Host, place: &Place<'_>, letter: u8) -> Result<Operand> {
    let operand = require(host, place)?;
    let encoding = host.state().encoding();
    let variable = host.state().variables.get(&place.name);
    let letters = variable.map(Variable::letters).unwrap_or_default();
    let array = variable.filter(|it| it.is_array() && matches!(operand, Operand::Many(_)));
    Ok(match (letter, array) {
        (b'U', _) => operand.map(|text| encoding.to_upper(text)),
        (b'L', _) => operand.map(|text| encoding.to_lower(text)),
        (b'u', _) => operand.map(|text| change_case(text, b'^', encoding, |index, _| index == 0)),
        (b'E', _) => operand.map(decode),
        (b'P', _) => arithmetic::nested(host, |host| Ok(operand.map(|text| host.prompt(text))))?,
        (b'a', _) if matches!(operand, Operand::Unset) => Operand::One(letters.into()),
        (b'a', _) => operand.map(|_| letters.clone().into()),
        (b'A', Some(array)) => Operand::Many(vec![
            "declare".into(),
            format!("-{letters}").into(),
            array.assignment(&place.name, encoding),
        ]),
        (b'A', None) => assignment(&place.name, &letters, operand.map(|text| quote::always(text, encoding))),
        (b'k', Some(array)) => {
            Operand::Many(array.value.entries().flat_map(|(key, item)| [key.text(), item.clone()]).collect())
        }
        (b'K', Some(array)) => Operand::One(quoted_pairs(array, encoding)),
        _ => operand.map(|text| quote::always(text, encoding)),
    })
}

fn decode(text: &[u8]) -> Bytes {
    let mut decoded = Bytes::new();
    escapes::decode(text, Dialect::Quotes, &mut decoded);
    decoded.into_iter().take_while(|&byte| byte != 0).collect()
}

fn assignment(name: &str, letters: &str, quoted: Operand) -> Operand {
    let target = if letters.is_empty() { name.to_owned() } else { format!("declare -{letters} {name}") };
    match quoted {
        Operand::Unset if !letters.is_empty() => Operand::One(target.into()),
        _ if is_variable(name) => quoted.map(|text| [target.as_bytes(), text].join(&b'=')),
        Operand::Many(items) if !items.is_empty() => {
            Operand::Many([vec!["set".into(), "--".into()], items].concat())
        }
        _ => Operand::Unset,
    }
}

fn quoted_pairs(array: &Variable, encoding: Encoding) -> Bytes {
    let pairs = array
        .value
        .entries()
        .flat_map(|(key, item)| [quoted_key(&key, encoding), quote::double(item, encoding)]);
    pairs.chain(array.has(Attribute::Associative).then(Bytes::new)).collect::<Vec<_>>().join(&b' ')
}
