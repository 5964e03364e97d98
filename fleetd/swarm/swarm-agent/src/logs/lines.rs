//! Splits a container's log into lines, and labels each line with its task. This module does no I/O.
//!
//! A line is `[TIMESTAMP ][DETAILS ]TEXT`. Unless the task has a terminal, each line is wrapped in a frame. The frame's
//! eight-byte header holds the stream and the length.

use bytes::BytesMut;
use swarm_api::agent::LogSource;

/// The stream on which clients expect an error.
pub(super) const SYSTEM_ERROR: u8 = 3;
const HEADER: usize = 8;
/// The size at which a terminal's output is passed on even though it has no line break yet.
const LONGEST_LINE: usize = 1 << 20;

pub(super) struct Format {
    pub(super) tty: bool,
    pub(super) timestamps: bool,
    pub(super) details: bool,
}

impl Format {
    /// Removes the complete lines from `buffer`, and returns them formatted for the client.
    pub(super) fn take_lines(&self, buffer: &mut BytesMut, source: &LogSource, at_end: bool) -> Vec<u8> {
        let LogSource { node, service, task, .. } = source;
        let context = format!(
            "com.docker.swarm.node.id={node},com.docker.swarm.service.id={service},com.docker.swarm.task.id={task}"
        );
        let mut output = Vec::new();
        while let Some(length) = self.first_length(buffer, at_end) {
            let raw = buffer.split_to(length);
            let line = if self.tty { &raw[..] } else { &raw[HEADER..] };
            output.extend(self.frame(raw[0], &self.mark(line, &context)));
        }
        output
    }

    fn first_length(&self, buffer: &[u8], at_end: bool) -> Option<usize> {
        if self.tty {
            let rest = Some(buffer.len()).filter(|&length| length >= if at_end { 1 } else { LONGEST_LINE });
            return buffer.iter().position(|byte| *byte == b'\n').map(|end| end + 1).or(rest);
        }
        let length = HEADER + u32::from_be_bytes(buffer.get(4..HEADER)?.try_into().ok()?) as usize;
        (length <= buffer.len()).then_some(length)
    }

    fn mark(&self, line: &[u8], context: &str) -> Vec<u8> {
        if !self.details {
            return line.to_vec();
        }
        let blank = if self.timestamps { line.iter().position(|byte| *byte == b' ') } else { None };
        let (timestamp, rest) = line.split_at(blank.map_or(0, |blank| blank + 1));
        let separator = if rest.starts_with(b" ") { "" } else { "," };
        [timestamp, context.as_bytes(), separator.as_bytes(), rest].concat()
    }

    pub(super) fn frame(&self, stream: u8, line: &[u8]) -> Vec<u8> {
        if self.tty {
            line.to_vec()
        } else {
            [&[stream, 0, 0, 0], &(line.len() as u32).to_be_bytes(), line].concat()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_marked_wherever_the_stream_is_cut() {
        let source =
            LogSource { task: "t".into(), service: "s".into(), node: "n".into(), machine: "m".into() };
        let context = "com.docker.swarm.node.id=n,com.docker.swarm.service.id=s,com.docker.swarm.task.id=t";
        for tty in [false, true] {
            let format = Format { tty, timestamps: true, details: true };
            let log = |one: &str, two: &str| {
                [format.frame(1, one.as_bytes()), format.frame(2, two.as_bytes())].concat()
            };
            let input = log("12:00  a b\n", "12:01 k=v unfinished");
            let expected = log(&format!("12:00 {context} a b\n"), &format!("12:01 {context},k=v unfinished"));
            for cut in 0..input.len() {
                let mut buffer = BytesMut::from(&input[..cut]);
                let mut output = format.take_lines(&mut buffer, &source, false);
                buffer.extend_from_slice(&input[cut..]);
                output.extend(format.take_lines(&mut buffer, &source, true));
                assert_eq!(output, expected, "tty {tty}, cut at {cut}");
            }
        }
    }
}
