//! Appends frames to the newest segment, and starts a new segment when that one is full.

use std::{io::ErrorKind, sync::Arc};

use bytes::{BufMut as _, Bytes, BytesMut};

use crate::{
    Disk, DiskFile, Reader, Record, WalError,
    frame::{self, Placed},
    index::Location,
    open::{self, Segment, io},
};

pub(crate) const MAGIC: &[u8; 8] = b"RKVWAL1\n";

/// How many bytes of zeros are written ahead of the frames, so that later syncs need not wait for the file system's
/// journal. No zeros follow a large frame, since writing the frame initialises its own blocks.
const ZEROS: u64 = 64 << 10;
/// The minimum size of a new segment when the disk has no room for a full-size segment.
const MIN_SEGMENT: u64 = 256 << 10;

/// The log keeps 1/`RESERVE_SHARE` of a segment allocated ahead of the frames.
const RESERVE_SHARE: u64 = 8;

pub(crate) fn name(segment: u64) -> String {
    format!("{segment:016x}.wal")
}

/// How the log lays out its files.
#[derive(Debug, Clone)]
pub struct Options {
    /// The segment size at which a new segment starts.
    pub segment_bytes: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { segment_bytes: 16 << 20 }
    }
}

/// The newest value of each slot.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Slots {
    values: [Option<Bytes>; 8],
}

impl Slots {
    /// Returns a slot's newest value, if the slot was ever written.
    #[must_use]
    pub fn get(&self, slot: u8) -> Option<&Bytes> {
        self.values[usize::from(slot)].as_ref()
    }

    pub(crate) fn set(&mut self, slot: u8, value: Bytes) {
        self.values[usize::from(slot)] = Some(value);
    }
}

/// The writer's handle to the write-ahead log.
pub struct Wal {
    disk: Arc<dyn Disk>,
    options: Options,
    reader: Reader,
    slots: Slots,
    segments: Vec<Segment>,
    next_frame: u64,
    end: u64,
    /// The number of bytes allocated for the current segment.
    room: u64,
    /// The offset up to which the current segment's blocks have been initialised.
    zeroed: u64,
    purged: Option<u64>,
    poisoned: bool,
}

impl Wal {
    /// Opens the log in a directory, or creates a new log if the directory is empty.
    ///
    /// # Errors
    /// Fails if the disk fails or the log is damaged in the middle.
    pub fn open(disk: Arc<dyn Disk>, options: Options) -> Result<Self, WalError> {
        let found = open::open(&*disk, &options)?;
        let reader = Reader::default();
        *reader.lock() = found.index;
        let mut wal = Self {
            disk,
            options,
            reader,
            slots: found.slots,
            segments: found.segments,
            next_frame: found.next_frame,
            end: found.end,
            room: found.room.max(found.end),
            zeroed: found.end,
            purged: None,
            poisoned: false,
        };
        if wal.end == 0 {
            let number = wal.segments.pop().map_or(1, |unbegun| unbegun.number);
            let (file, room) = wal.create_segment(number, wal.options.segment_bytes)?;
            wal.begin_segment(number, file, room)?;
        }
        wal.reserve()?;
        Ok(wal)
    }

    /// Returns a reader, which may be used concurrently with writes.
    #[must_use]
    pub fn reader(&self) -> Reader {
        self.reader.clone()
    }

    /// Returns the newest values of the slots.
    #[must_use]
    pub fn slots(&self) -> &Slots {
        &self.slots
    }

    /// Returns the total size of all segments in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.segments.len() as u64 * self.options.segment_bytes
    }

    /// Writes the records atomically, and returns when they are durable.
    ///
    /// # Errors
    /// Fails without writing if an entry would leave a gap or the disk is full. After any other disk error, the log's
    /// contents are uncertain (see [`Wal::is_poisoned`]).
    pub fn write(&mut self, records: &[Record]) -> Result<(), WalError> {
        if self.poisoned {
            return Err(WalError::Poisoned);
        }
        self.check_order(records)?;
        self.poisoned = true;
        if self.end >= self.options.segment_bytes {
            self.next_segment()?;
        }
        let frame = frame::encode(self.next_frame, records);
        if !self.extend(frame.0.len() as u64)? {
            self.poisoned = false;
            let number = self.segments.last().map_or(0, |segment| segment.number);
            return Err(io("allocate", number)(ErrorKind::StorageFull.into()));
        }
        self.write_frame(records, frame)?;
        self.drop_segments()?;
        self.poisoned = false;
        self.reserve()
    }

    /// Returns whether a failed write has made the log reject further writes.
    #[must_use]
    pub fn is_poisoned(&self) -> bool {
        self.poisoned
    }

    /// Allocates spare space after the last frame if the disk has any, so that writes can continue for a while after
    /// other programs fill the disk. Every write does this too. Call it directly while [`Reader::is_short_of_room`] is
    /// true.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub fn reserve(&mut self) -> Result<(), WalError> {
        let reserve = self.options.segment_bytes / RESERVE_SHARE;
        let has_reserve = self.room - self.end >= reserve || self.extend(self.reserve_step())?;
        let mut index = self.reader.lock();
        index.room = self.room - self.end;
        index.is_short_of_room = !has_reserve;
        Ok(())
    }

    /// Returns how many bytes are allocated at a time. This is 1.5 times the spare space that the log keeps in reserve,
    /// so that allocations are rare.
    fn reserve_step(&self) -> u64 {
        self.options.segment_bytes / RESERVE_SHARE * 3 / 2
    }

    /// Allocates `bytes` after the last frame. Returns false if the disk is full.
    fn extend(&mut self, bytes: u64) -> Result<bool, WalError> {
        let segment = self.segments.last().expect("begun in open");
        if self.end + bytes <= self.room {
            return Ok(true);
        }
        match segment.file.allocate(self.end + bytes) {
            Ok(()) => self.room = self.end + bytes,
            // Release the space that was allocated before the disk filled up.
            Err(error) if is_full(&error) => {
                segment.file.truncate(self.room).map_err(io("cut", segment.number))?;
                return Ok(false);
            }
            Err(error) => return Err(io("allocate", segment.number)(error)),
        }
        Ok(true)
    }

    /// Checks that entries are consecutive, because a gap would be misread later.
    fn check_order(&self, records: &[Record]) -> Result<(), WalError> {
        let (mut next, mut empty) = {
            let index = self.reader.lock();
            (index.next(), index.entries.is_empty() && index.first == 1)
        };
        for record in records {
            match record {
                // The first entry of an empty log may have any number.
                Record::Entry(number, _) if empty => {
                    next = number + 1;
                    empty = false;
                }
                Record::Entry(number, _) if *number == next => {
                    next += 1;
                    empty = false;
                }
                Record::Entry(number, _) => return Err(WalError::Gap { last: next - 1, got: *number }),
                Record::TruncateAfter(number) => next = next.min(number + 1),
                Record::Purge(number) => {
                    next = next.max(number + 1);
                    empty = false;
                }
                Record::Slot(..) => {}
            }
        }
        Ok(())
    }

    fn write_frame(&mut self, records: &[Record], encoded: (Bytes, Vec<Placed>)) -> Result<(), WalError> {
        let (frame, placed) = encoded;
        let segment = self.segments.last_mut().expect("begun in open");
        let end = self.end + frame.len() as u64;
        if end > self.zeroed {
            let zeros = zeros(frame.len() as u64, self.room.saturating_sub(end));
            let mut ahead = BytesMut::with_capacity(frame.len() + zeros);
            ahead.put_slice(&frame);
            ahead.put_bytes(0, zeros);
            segment.file.write_at(&ahead, self.end).map_err(io("write to", segment.number))?;
            self.zeroed = self.end + ahead.len() as u64;
        } else {
            segment.file.write_at(&frame, self.end).map_err(io("write to", segment.number))?;
        }
        segment.file.sync().map_err(io("sync", segment.number))?;
        let mut index = self.reader.lock();
        let mut placed = placed.into_iter();
        for record in records {
            match record {
                Record::Entry(number, _) => {
                    let position = placed.next().expect("one per entry");
                    debug_assert_eq!(position.index, *number);
                    let location = Location {
                        file: segment.file.clone(),
                        segment: segment.number,
                        offset: self.end + position.offset as u64,
                        length: position.length as u32,
                    };
                    if index.entries.is_empty() {
                        index.first = *number;
                    }
                    index.entries.push_back(location);
                    segment.highest = segment.highest.max(*number);
                }
                Record::TruncateAfter(number) => index.truncate_after(*number),
                Record::Purge(number) => {
                    index.purge(*number);
                    self.purged = self.purged.max(Some(*number));
                }
                Record::Slot(slot, value) => self.slots.set(*slot, value.clone()),
            }
        }
        self.next_frame += 1;
        self.end = end;
        self.room = self.room.max(end);
        Ok(())
    }

    /// Starts a new segment, or stays in the current segment if the disk has no room for another.
    fn next_segment(&mut self) -> Result<(), WalError> {
        let last = self.segments.last().expect("begun in open");
        let previous = last.file.clone();
        let previous_end = self.end;
        let number = last.number + 1;
        // The segment starts small and grows as it is written. On a nearly full disk, allocating all of it would take
        // space that the state needs.
        match self.create_segment(number, self.reserve_step()) {
            Ok((file, room)) => self.begin_segment(number, file, room)?,
            Err(WalError::Io { what, source, .. }) if is_full(&source) => {
                // Only the last segment may be torn, so the unused new segment must be durably removed before writes
                // continue in the current segment.
                if what != "create" {
                    self.disk.remove(&name(number)).map_err(io("remove", number))?;
                    self.disk.sync().map_err(io("sync the directory of", number))?;
                }
                return Ok(());
            }
            Err(error) => return Err(error),
        }
        previous.truncate(previous_end).map_err(io("cut", number - 1))
    }

    /// Creates an empty segment file, and returns it with its allocated size.
    fn create_segment(&self, number: u64, bytes: u64) -> Result<(Arc<dyn DiskFile>, u64), WalError> {
        let file = self.disk.open(&name(number), true).map_err(io("create", number))?;
        file.truncate(0).map_err(io("cut", number))?;
        let room = allocate(&*file, bytes).map_err(io("allocate", number))?;
        Ok((file, room))
    }

    /// Starts a segment with the records that must survive the deletion of older segments.
    fn begin_segment(&mut self, number: u64, file: Arc<dyn DiskFile>, room: u64) -> Result<(), WalError> {
        self.room = room.max(MAGIC.len() as u64);
        file.write_at(MAGIC, 0).map_err(io("write to", number))?;
        file.sync().map_err(io("sync", number))?;
        self.disk.sync().map_err(io("sync the directory of", number))?;
        self.segments.push(Segment { number, file, highest: 0 });
        self.end = MAGIC.len() as u64;
        self.zeroed = self.end;
        let mut records: Vec<Record> = (0..8_u8)
            .filter_map(|slot| self.slots.get(slot).map(|value| Record::Slot(slot, value.clone())))
            .collect();
        let first = self.reader.lock().first;
        if first > 1 {
            records.push(Record::Purge(first - 1));
        }
        if !records.is_empty() {
            self.write_frame(&records, frame::encode(self.next_frame, &records))?;
        }
        Ok(())
    }

    /// Removes the oldest segments whose entries are all purged.
    fn drop_segments(&mut self) -> Result<(), WalError> {
        let Some(purged) = self.purged.take() else { return Ok(()) };
        let mut any = false;
        while self.segments.len() > 1 && self.segments[0].highest <= purged {
            let number = self.segments.remove(0).number;
            self.disk.remove(&name(number)).map_err(io("remove", number))?;
            any = true;
        }
        if any {
            let number = self.segments[0].number;
            self.disk.sync().map_err(io("sync the directory of", number))?;
        }
        Ok(())
    }
}

fn is_full(error: &std::io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Returns how many zeros to write after a frame of this size, given the remaining `room`.
fn zeros(frame: u64, room: u64) -> usize {
    if frame < ZEROS / 4 && room >= ZEROS { ZEROS as usize } else { 0 }
}

/// Allocates disk space for a segment, normally `usual` bytes, and returns the allocated size. On a nearly full disk,
/// the size is halved until it fits, and then once more to leave space free. The size is never halved below
/// `MIN_SEGMENT`.
fn allocate(file: &dyn DiskFile, usual: u64) -> std::io::Result<u64> {
    let mut length = usual;
    loop {
        match file.allocate(length) {
            Ok(()) if length < usual && length / 2 >= MIN_SEGMENT => {
                file.truncate(0)?;
                file.allocate(length / 2)?;
                return Ok(length / 2);
            }
            Ok(()) => return Ok(length),
            Err(error) if is_full(&error) && length / 2 >= MIN_SEGMENT => {
                // A failed allocation leaves the file holding the space that it did get, so release that space.
                file.truncate(0)?;
                length /= 2;
            }
            Err(error) => return Err(error),
        }
    }
}
