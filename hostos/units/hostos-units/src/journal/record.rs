//! Encodes and decodes journal records.

/// How a message came in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    Stdout,
    Kernel,
    Supervisor,
    Syslog,
    Native,
}

impl Transport {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Kernel => "kernel",
            Self::Supervisor | Self::Native => "journal",
            Self::Syslog => "syslog",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    /// The time of the message, in microseconds since 1970.
    pub(crate) realtime: u64,
    /// The time of the message, in microseconds since boot.
    pub(crate) monotonic: u64,
    /// The syslog priority, from 0 (emergency) to 7 (debug).
    pub(crate) priority: u8,
    pub(crate) transport: Transport,
    pub(crate) pid: u32,
    /// The unit that the message belongs to, or an empty string.
    pub(crate) unit: String,
    /// The name of the program that logged the message.
    pub(crate) identifier: String,
    pub(crate) message: String,
    /// Additional fields from a client of the native protocol, such as `CONTAINER_NAME`.
    pub(crate) fields: Vec<(String, String)>,
}

/// The size of the length and checksum that precede a record's body.
pub(crate) const PREFIX: usize = 8;
/// The maximum size of a record's body.
pub(crate) const MAX_RECORD_BYTES: usize = 1 << 20;

impl Entry {
    /// Adds the record to the buffer.
    pub(crate) fn encode(&self, buffer: &mut Vec<u8>) {
        let start = buffer.len();
        buffer.extend_from_slice(&[0; PREFIX]);
        buffer.extend_from_slice(&self.realtime.to_le_bytes());
        buffer.extend_from_slice(&self.monotonic.to_le_bytes());
        let transport = match self.transport {
            Transport::Stdout => 0,
            Transport::Kernel => 1,
            Transport::Supervisor => 2,
            Transport::Syslog => 3,
            Transport::Native => 4,
        };
        buffer.extend_from_slice(&[self.priority, transport]);
        buffer.extend_from_slice(&self.pid.to_le_bytes());
        for text in [&self.unit, &self.identifier] {
            let text = cut(text, 1024);
            buffer.extend_from_slice(&u16::try_from(text.len()).unwrap_or(0).to_le_bytes());
            buffer.extend_from_slice(text.as_bytes());
        }
        let message = cut(&self.message, MAX_RECORD_BYTES - 4096);
        buffer.extend_from_slice(&u32::try_from(message.len()).unwrap_or(0).to_le_bytes());
        buffer.extend_from_slice(message.as_bytes());
        super::native::encode(&self.fields, buffer);
        let body = &buffer[start + PREFIX..];
        let length = u32::try_from(body.len()).unwrap_or(0);
        let sum = crc32fast::hash(body);
        buffer[start..start + 4].copy_from_slice(&length.to_le_bytes());
        buffer[start + 4..start + 8].copy_from_slice(&sum.to_le_bytes());
    }

    /// Returns the unit name and length of the first record in `bytes`, without verifying or copying the record.
    pub(crate) fn peek(bytes: &[u8]) -> Option<(&[u8], usize)> {
        /// The size of the fields before the unit name: two timestamps, priority, transport and PID.
        const BEFORE_UNIT: usize = 8 + 8 + 1 + 1 + 4;
        let length = usize::try_from(u32::from_le_bytes(*bytes.first_chunk()?)).ok()?.checked_add(PREFIX)?;
        let (unit_length, rest) = bytes.get(PREFIX + BEFORE_UNIT..length)?.split_first_chunk()?;
        Some((rest.get(..usize::from(u16::from_le_bytes(*unit_length)))?, length))
    }

    /// Decodes the first record in `bytes`, and returns it with its length including the prefix. Returns `None` if the
    /// record is torn or corrupt.
    pub(crate) fn decode(bytes: &[u8]) -> Option<(Self, usize)> {
        let length = usize::try_from(u32::from_le_bytes(bytes.get(..4)?.try_into().ok()?)).ok()?;
        let sum = u32::from_le_bytes(bytes.get(4..8)?.try_into().ok()?);
        if !(1..=MAX_RECORD_BYTES).contains(&length) {
            return None;
        }
        let body = bytes.get(PREFIX..PREFIX.checked_add(length)?)?;
        if crc32fast::hash(body) != sum {
            return None;
        }
        let mut rest = body;
        let mut take = |count: usize| {
            let (head, tail) = rest.split_at_checked(count)?;
            rest = tail;
            Some(head)
        };
        let realtime = u64::from_le_bytes(take(8)?.try_into().ok()?);
        let monotonic = u64::from_le_bytes(take(8)?.try_into().ok()?);
        let [priority, transport] = take(2)?.try_into().ok()?;
        let pid = u32::from_le_bytes(take(4)?.try_into().ok()?);
        let mut short = || {
            let length = u16::from_le_bytes(take(2)?.try_into().ok()?);
            Some(String::from_utf8_lossy(take(usize::from(length))?).into_owned())
        };
        let unit = short()?;
        let identifier = short()?;
        let length = usize::try_from(u32::from_le_bytes(take(4)?.try_into().ok()?)).ok()?;
        let message = String::from_utf8_lossy(take(length)?).into_owned();
        let transport = match transport {
            0 => Transport::Stdout,
            1 => Transport::Kernel,
            3 => Transport::Syslog,
            4 => Transport::Native,
            _ => Transport::Supervisor,
        };
        let fields = super::native::parse(rest);
        let entry = Self { realtime, monotonic, priority, transport, pid, unit, identifier, message, fields };
        Some((entry, PREFIX + body.len()))
    }
}

/// Truncates `text` to at most `max_bytes`, at a character boundary.
fn cut(text: &str, max_bytes: usize) -> &str {
    let mut end = text.len().min(max_bytes);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}
