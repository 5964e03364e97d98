//! Runs the stages of a classic build in parallel, but sends their output to the client in order.
//!
//! Only the output of the first unfinished stage goes to the client. The output of later stages is buffered. A failure
//! cancels only later stages, so the output and the error equal those of a sequential build.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use engine_image::{Event, ImageId, Sink};
use tokio::sync::watch;

/// The maximum bytes of output that are buffered for one stage.
const MAX_HELD: usize = 16 << 20;

/// A piece of a stage's output.
pub(crate) enum Line {
    Event(Event),
    /// The text of an instruction. Its step number is assigned when it is sent to the client.
    Step(String),
    /// The total number of steps in the build has grown by this amount.
    MoreSteps(usize),
}

/// The progress of the stages, which are identified by their index in the Dockerfile.
#[derive(Default)]
pub(crate) struct Progress {
    /// For each needed stage that has not succeeded yet, the number of its finished steps, including `FROM`.
    unfinished: BTreeMap<usize, usize>,
    first_failure: Option<usize>,
    images: BTreeMap<usize, ImageId>,
}

impl Progress {
    pub(crate) fn has_turn(&self, stage: usize) -> bool {
        self.unfinished.range(..stage).next().is_none()
    }

    pub(crate) fn has_done(&self, stage: usize, steps: usize) -> bool {
        self.unfinished.get(&stage).is_none_or(|done| *done >= steps)
    }

    pub(crate) fn is_cancelled(&self, stage: usize) -> bool {
        self.first_failure.is_some_and(|failed| failed < stage)
    }
}

/// The state that the threads of one build share.
pub(crate) struct Schedule {
    pub needed: BTreeSet<usize>,
    pub progress: watch::Sender<Progress>,
    transcript: Mutex<Transcript>,
}

impl Schedule {
    pub(crate) fn new(needed: BTreeSet<usize>, sink: Arc<dyn Sink>) -> Self {
        let unfinished = needed.iter().map(|stage| (*stage, 0)).collect();
        let held = needed.iter().map(|stage| (*stage, Held::default())).collect();
        Self {
            needed,
            progress: watch::Sender::new(Progress { unfinished, ..Progress::default() }),
            transcript: Mutex::new(Transcript { sink, held, steps_done: 0, steps: 0 }),
        }
    }

    pub(crate) fn tell(&self, stage: usize, line: Line) {
        self.transcript().tell(stage, line);
    }

    pub(crate) fn image(&self, stage: usize) -> Option<ImageId> {
        self.progress.borrow().images.get(&stage).copied()
    }

    pub(crate) fn set_image(&self, stage: usize, image: ImageId) {
        self.progress.send_modify(|progress| _ = progress.images.insert(stage, image));
    }

    pub(crate) fn count_step(&self, stage: usize) {
        self.progress
            .send_modify(|progress| _ = progress.unfinished.entry(stage).and_modify(|done| *done += 1));
    }

    pub(crate) fn end(&self, stage: usize, succeeded: bool) {
        if succeeded {
            self.transcript().end(stage);
        }
        self.progress.send_modify(|progress| match succeeded {
            true => _ = progress.unfinished.remove(&stage),
            false => progress.first_failure = Some(progress.first_failure.unwrap_or(stage).min(stage)),
        });
    }

    fn transcript(&self) -> MutexGuard<'_, Transcript> {
        self.transcript.lock().expect("no code panics holding it")
    }
}

struct Transcript {
    sink: Arc<dyn Sink>,
    /// The stages whose output has not been sent completely. Only the first of these stages may send output.
    held: BTreeMap<usize, Held>,
    steps_done: usize,
    steps: usize,
}

#[derive(Default)]
struct Held {
    lines: Vec<Line>,
    bytes: usize,
    ended: bool,
}

impl Transcript {
    fn tell(&mut self, stage: usize, mut line: Line) {
        let waits = self.held.range(..stage).next().is_some();
        if !waits {
            return self.send(line);
        }
        let Some(held) = self.held.get_mut(&stage) else { return self.send(line) };
        match &mut line {
            // Drop progress bars, which are useless when the buffered output is replayed later.
            Line::Event(Event::Progress { .. }) => return,
            Line::Event(Event::Stream(_)) if held.bytes > MAX_HELD => return,
            Line::Event(Event::Stream(text)) => {
                held.bytes += text.len() + size_of::<Line>();
                if held.bytes > MAX_HELD {
                    text.push_str("\n[output clipped: 16 MiB are kept while earlier stages run]\n");
                }
            }
            _ => {}
        }
        held.lines.push(line);
    }

    fn end(&mut self, stage: usize) {
        self.held.entry(stage).and_modify(|held| held.ended = true);
        while let Some(mut first) = self.held.first_entry() {
            let lines = std::mem::take(&mut first.get_mut().lines);
            let ended = first.get().ended;
            if ended {
                first.remove();
            }
            lines.into_iter().for_each(|line| self.send(line));
            if !ended {
                break;
            }
        }
    }

    fn send(&mut self, line: Line) {
        match line {
            Line::Event(event) => self.sink.event(event),
            Line::MoreSteps(count) => self.steps += count,
            Line::Step(text) => {
                self.steps_done += 1;
                self.sink.event(Event::stream(format!("Step {}/{} : {text}", self.steps_done, self.steps)));
                self.sink.event(Event::stream("\n"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedule() -> (Schedule, impl Fn() -> String) {
        let read = Arc::new(Mutex::new(String::new()));
        let written = read.clone();
        let sink = move |event| {
            if let Event::Stream(text) = event {
                written.lock().unwrap().push_str(&text);
            }
        };
        (Schedule::new([0, 2, 3].into(), Arc::new(sink)), move || std::mem::take(&mut *read.lock().unwrap()))
    }

    #[test]
    fn stages_are_read_in_order_whichever_ends_first() {
        let (schedule, read) = schedule();
        schedule.tell(0, Line::MoreSteps(3));
        for stage in [3, 2, 0] {
            schedule.tell(stage, Line::Step(format!("of {stage}")));
        }
        schedule.end(2, true);
        assert_eq!(read(), "Step 1/3 : of 0\n");
        schedule.end(0, true);
        assert_eq!(read(), "Step 2/3 : of 2\nStep 3/3 : of 3\n");
        schedule.tell(3, Line::Event(Event::stream("at once")));
        assert_eq!(read(), "at once");
    }

    #[test]
    fn a_failure_cancels_and_silences_later_stages_only() {
        let (schedule, read) = schedule();
        for stage in [2, 3] {
            schedule.tell(stage, Line::Event(Event::stream(stage.to_string())));
        }
        schedule.end(3, true);
        schedule.end(2, false);
        assert_eq!([0, 3].map(|stage| schedule.progress.borrow().is_cancelled(stage)), [false, true]);
        schedule.end(0, true);
        assert_eq!(read(), "2");
    }

    #[test]
    fn held_output_is_bounded() {
        let (schedule, read) = schedule();
        (0..20).for_each(|_| schedule.tell(2, Line::Event(Event::stream("x".repeat(1 << 20)))));
        schedule.end(0, true);
        let text = read();
        assert_eq!((text.matches('x').count(), text.matches("clipped").count()), (MAX_HELD, 1));
    }
}
