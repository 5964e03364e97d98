//! The `mapfile` and `readarray` builtins.

use std::num::NonZeroUsize;

use shell_core::place::Place;
use shell_core::text::decimal;
use shell_core::{Bytes, assign, quote};

use super::Flags;
use super::stream::Stream;
use crate::flow::Outcome;
use crate::shell::Shell;

pub(super) fn mapfile(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, operands) = Flags::parse(words, "d:n:O:s:tu:C:c:")?;
    let name = operands.first().map_or(&b"MAPFILE"[..], Vec::as_slice);
    let limit = flags.number::<usize>(b'n')?.filter(|&count| count > 0);
    let origin = flags.number::<u32>(b'O')?;
    let interval = flags.number(b'c')?.map_or(5000, NonZeroUsize::get);
    let mut stream = Stream::open(shell, &flags)?;
    stream.reads_ahead |= limit.is_none();
    if origin.is_none() || Place::parse(shell, name)?.variable(shell).is_none() {
        assign::list(shell, name, Vec::new())?;
    }
    for _ in 0..flags.number::<usize>(b's')?.unwrap_or(0) {
        let Some(_) = line(shell, &mut stream, false)? else { return Ok(0) };
    }
    for count in 0..limit.unwrap_or(usize::MAX) {
        let Some(line) = line(shell, &mut stream, flags.has(b't'))? else { break };
        let index = decimal(origin.unwrap_or(0) as usize + count);
        if let Some(callback) = flags.value(b'C')
            && (count + 1) % interval == 0
        {
            shell.evaluate(&[callback, &index, &quote::single(&line)].join(&b' '), shell.position.line)?;
        }
        Place::parse(shell, name)?.element(shell, index)?.set(shell, line, false)?;
    }
    Ok(0)
}

fn line(shell: &mut Shell, stream: &mut Stream, trims: bool) -> Outcome<Option<Bytes>> {
    let mut line = Bytes::new();
    while line.last() != Some(&stream.delimiter)
        && let Some(byte) = stream.next(shell)?
    {
        line.push(byte);
    }
    let is_kept = |&byte: &u8| byte != 0 && !(trims && byte == stream.delimiter);
    Ok((!line.is_empty()).then(|| line.into_iter().take_while(is_kept).collect()))
}
