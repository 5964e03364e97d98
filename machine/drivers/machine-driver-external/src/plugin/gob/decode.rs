//! Reads gob, with bounds on size and nesting.

use std::collections::{BTreeMap, VecDeque};
use std::io::{Error, ErrorKind, Read, Result};

use super::{BOOL, BYTES, INT, INTERFACE, STRING, Type, UINT, Value};

const MAX_MESSAGE: u64 = 16 << 20;
const MAX_DEPTH: u32 = 16;

/// The decoder for one direction of a connection. It remembers the types that the sender has defined.
pub struct Decoder<R> {
    stream: R,
    /// The unread rest of the current message.
    message: VecDeque<u8>,
    types: BTreeMap<i64, Type>,
}

impl<R: Read> Decoder<R> {
    /// Reads from the beginning of a stream.
    pub fn new(stream: R) -> Self {
        Self { stream, message: VecDeque::new(), types: BTreeMap::new() }
    }

    /// Reads the next value.
    pub fn read(&mut self) -> Result<Value> {
        self.message.clear();
        let id = self.type_id()?;
        self.top_level(id, 0)
    }

    /// Reads the next type id, and stores any type definitions that precede it. Inside an interface value, a definition
    /// ends the message, and the value continues in the next message.
    fn type_id(&mut self) -> Result<i64> {
        loop {
            if self.message.is_empty() {
                self.message = counted(&mut self.stream)?.into();
            }
            let id = self.int()?;
            if id >= 0 {
                return Ok(id);
            }
            let definition = self.definition()?;
            self.types.insert(id.wrapping_neg(), definition);
            if !self.message.is_empty() {
                self.uint()?;
            }
        }
    }

    fn top_level(&mut self, id: i64, depth: u32) -> Result<Value> {
        if !matches!(self.types.get(&id), Some(Type::Struct(..))) {
            self.uint()?;
        }
        self.value(id, depth)
    }

    fn value(&mut self, id: i64, depth: u32) -> Result<Value> {
        Ok(match id {
            _ if depth > MAX_DEPTH => return Err(invalid("values are nested too deeply")),
            BOOL => Value::Bool(self.uint()? != 0),
            INT => Value::Int(self.int()?),
            UINT => Value::Uint(self.uint()?),
            BYTES => Value::Bytes(counted(&mut self.message)?),
            STRING => Value::String(self.string()?),
            INTERFACE => self.interface(depth + 1)?,
            _ => self.composite(id, depth + 1)?,
        })
    }

    fn interface(&mut self, depth: u32) -> Result<Value> {
        let name = self.string()?;
        if name.is_empty() {
            return Ok(Value::Nil);
        }
        let id = self.type_id()?;
        self.uint()?;
        Ok(Value::Interface(name, Box::new(self.top_level(id, depth)?)))
    }

    fn composite(&mut self, id: i64, depth: u32) -> Result<Value> {
        match self.types.get(&id).cloned().ok_or_else(|| invalid("a type is not defined"))? {
            Type::Slice(element) => self.list(|this| this.value(element, depth)).map(Value::List),
            Type::Map(key, element) => self
                .list(|this| Ok((this.value(key, depth)?.text().to_owned(), this.value(element, depth)?)))
                .map(Value::Map),
            Type::Struct(name, types) => {
                let mut fields = Vec::new();
                self.fields(|this, index| {
                    let (name, id) = types.get(index).ok_or_else(|| invalid("a field is not defined"))?;
                    fields.push((name.clone(), this.value(*id, depth)?));
                    Ok(())
                })?;
                Ok(Value::Struct(name, fields))
            }
        }
    }

    /// Decodes Go's `wireType`, in which exactly one field is set: a slice type (2), a struct type (3) or a map type
    /// (4).
    fn definition(&mut self) -> Result<Type> {
        let kind = self.uint()?;
        let mut name = String::new();
        let mut fields = Vec::new();
        let mut ids = Vec::new();
        self.fields(|this, index| {
            match (kind, index) {
                (_, 0) => name = this.name_and_id()?.0,
                (3, _) => fields = this.list(Self::name_and_id)?,
                _ => ids.push(this.int()?),
            }
            Ok(())
        })?;
        self.uint()?;
        match (kind, ids.as_slice()) {
            (2, &[element]) => Ok(Type::Slice(element)),
            (3, _) => Ok(Type::Struct(name, fields)),
            (4, &[key, element]) => Ok(Type::Map(key, element)),
            _ => Err(invalid("a type is not a slice, struct or map")),
        }
    }

    fn name_and_id(&mut self) -> Result<(String, i64)> {
        let mut name = String::new();
        let mut id = 0;
        self.fields(|this, index| match index {
            0 => this.string().map(|text| name = text),
            _ => this.int().map(|number| id = number),
        })?;
        Ok((name, id))
    }

    fn fields(&mut self, mut read: impl FnMut(&mut Self, usize) -> Result<()>) -> Result<()> {
        let mut number = 0_usize;
        while let delta @ 1.. = self.uint()? {
            number = number.saturating_add(delta.try_into().unwrap_or(usize::MAX));
            read(self, number - 1)?;
        }
        Ok(())
    }

    fn list<T, C: FromIterator<T>>(&mut self, read: impl Fn(&mut Self) -> Result<T>) -> Result<C> {
        (0..self.uint()?).map(|_| read(self)).collect()
    }

    fn string(&mut self) -> Result<String> {
        Ok(String::from_utf8_lossy(&counted(&mut self.message)?).into_owned())
    }

    fn int(&mut self) -> Result<i64> {
        self.uint().map(|bits| (bits >> 1).cast_signed() ^ -(bits & 1).cast_signed())
    }

    fn uint(&mut self) -> Result<u64> {
        uint(&mut self.message)
    }
}

fn uint(input: &mut impl Read) -> Result<u64> {
    let mut bytes = [0; 8];
    input.read_exact(&mut bytes[7..])?;
    match bytes[7] {
        ..0x80 => {}
        count @ 0xf8.. => input.read_exact(&mut bytes[usize::from(count - 0xf8)..])?,
        _ => return Err(invalid("a number is too long")),
    }
    Ok(u64::from_be_bytes(bytes))
}

fn counted(input: &mut impl Read) -> Result<Vec<u8>> {
    let count @ ..=MAX_MESSAGE = uint(input)? else { return Err(invalid("a message is too long")) };
    let mut bytes = vec![0; count as usize];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn invalid(reason: &str) -> Error {
    Error::new(ErrorKind::InvalidData, reason)
}
