//! The line editor: reads keys byte by byte and redraws the line. It works on any terminal, including a serial line,
//! because it needs only carriage return and erase-to-end-of-line.

use std::io::{self, Write as _};
use std::os::fd::AsFd;

use nix::sys::termios::{
    InputFlags, LocalFlags, SetArg, SpecialCharacterIndices, Termios, tcgetattr, tcsetattr,
};

use super::line::{Key, Line, Outcome};
use crate::sys::fd;

/// What the user typed.
pub(crate) enum UserInput {
    Line(String),
    Interrupted,
    End,
}

/// The possible completions, each as the full new text before the cursor.
pub(crate) type Completions = Vec<String>;

/// The maximum number of completions to show.
const SHOWN: usize = 100;
const USUAL_WIDTH: usize = 80;

#[derive(Default)]
pub(crate) struct Editor {
    line: Line,
}

impl Editor {
    /// Sets the text that the next line starts with, and the lines that can be recalled.
    pub(crate) fn prepare(&mut self, text: &str, history: Vec<String>) {
        self.line.history = history;
        self.line.set_before_cursor(text);
    }

    /// Shows `prompt` and reads one line. `complete` returns the completions of the text before the cursor.
    ///
    /// # Errors
    /// Fails if the terminal is gone.
    pub(crate) fn read(
        &mut self,
        prompt: &str,
        mut complete: impl FnMut(&str) -> Completions,
    ) -> io::Result<UserInput> {
        let _raw = Raw::enter()?;
        // Only a prompt's last line is drawn again.
        let (above, prompt) = prompt.rsplit_once('\n').map_or(("", prompt), |(above, last)| (above, last));
        if !above.is_empty() {
            show(&format!("{above}\n"))?;
        }
        self.draw(prompt)?;
        loop {
            let Some(key) = read_key()? else {
                self.line.drop_text();
                return Ok(UserInput::End);
            };
            // A character typed at the end of the line is echoed without a redraw, if it fits.
            let only = self.echo(&key, prompt);
            let at_end = self.at_end();
            match self.line.press(key) {
                Outcome::Edited => match only {
                    Some(typed) => show(&typed)?,
                    None => self.draw(prompt)?,
                },
                Outcome::Done => {
                    // Move the cursor to the end, so that later output appears below the whole line.
                    if !at_end {
                        self.line.press(Key::End);
                        self.draw(prompt)?;
                    }
                    show("\n")?;
                    return Ok(UserInput::Line(self.line.finish()));
                }
                Outcome::Interrupted => {
                    show("^C")?;
                    self.line.drop_text();
                    return Ok(UserInput::Interrupted);
                }
                Outcome::End => {
                    show("\n")?;
                    return Ok(UserInput::End);
                }
                Outcome::Clear => {
                    show("\x1b[H\x1b[2J")?;
                    self.draw(prompt)?;
                }
                Outcome::Complete => {
                    let before = self.line.before_cursor();
                    self.go_on(&before, &complete(&before))?;
                    self.draw(prompt)?;
                }
            }
        }
    }

    /// Extends the line to the common prefix of the completions. If there are several completions and their common
    /// prefix adds nothing, lists them instead.
    fn go_on(&mut self, before: &str, completions: &[String]) -> io::Result<()> {
        let Some(first) = completions.first() else { return Ok(()) };
        let common = completions.iter().fold(first.as_str(), |common, completion| {
            let same = common.char_indices().zip(completion.chars()).find(|((_, a), b)| a != b);
            let end = same.map_or(common.len().min(completion.len()), |((at, _), _)| at);
            &common[..end]
        });
        if common.len() > before.len() || completions.len() == 1 {
            self.line.set_before_cursor(common);
            return Ok(());
        }
        let start = before.rfind([' ', '/']).map_or(0, |at| at + 1);
        let shown: Vec<&str> = completions
            .iter()
            .take(SHOWN)
            .map(|completion| completion.get(start..).unwrap_or(completion).trim_end())
            .collect();
        let more = if completions.len() > SHOWN {
            format!("  … {} in all", completions.len())
        } else {
            String::new()
        };
        show(&format!("\n{}{more}\n", shown.join("  ")))
    }

    /// Returns the text to echo for a key, if the line needs no redraw.
    fn echo(&self, key: &Key, prompt: &str) -> Option<String> {
        let Key::Char(typed) = key else { return None };
        let taken = visible(prompt) + self.line.before_cursor().chars().count();
        (self.at_end() && taken + 2 < width()).then(|| typed.to_string())
    }

    fn at_end(&self) -> bool {
        self.line.behind_cursor().is_empty() && self.line.search_prompt().is_none()
    }

    /// Redraws the line. If the line is too long, draws the part around the cursor.
    fn draw(&self, prompt: &str) -> io::Result<()> {
        let searching = self.line.search_prompt();
        let prompt = searching.as_deref().unwrap_or(prompt);
        let width = width();
        let room = width.saturating_sub(visible(prompt) + 1).max(10);
        let before = self.line.before_cursor();
        let behind = self.line.behind_cursor();
        let hidden = (before.chars().count() + 1).saturating_sub(room);
        let before: String = before.chars().skip(hidden).collect();
        let behind: String = behind.chars().take(room.saturating_sub(before.chars().count())).collect();
        let back = behind.chars().count();
        let back = if back > 0 { format!("\x1b[{back}D") } else { String::new() };
        show(&format!("\r{prompt}{before}{behind}\x1b[K{back}"))
    }
}

/// A guard that keeps the terminal in raw mode until it is dropped.
struct Raw {
    before: Termios,
}

impl Raw {
    fn enter() -> io::Result<Self> {
        let before = tcgetattr(io::stdin().as_fd())?;
        let mut raw = before.clone();
        raw.local_flags -= LocalFlags::ECHO | LocalFlags::ICANON | LocalFlags::ISIG | LocalFlags::IEXTEN;
        raw.input_flags -= InputFlags::IXON;
        raw.control_chars[SpecialCharacterIndices::VMIN as usize] = 1;
        raw.control_chars[SpecialCharacterIndices::VTIME as usize] = 0;
        tcsetattr(io::stdin().as_fd(), SetArg::TCSADRAIN, &raw)?;
        Ok(Self { before })
    }
}

impl Drop for Raw {
    fn drop(&mut self) {
        let _ = tcsetattr(io::stdin().as_fd(), SetArg::TCSADRAIN, &self.before);
    }
}

fn show(text: &str) -> io::Result<()> {
    let mut out = io::stderr().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}

fn width() -> usize {
    fd::terminal_size(0).map_or(USUAL_WIDTH, |(_, columns)| columns.into())
}

/// Returns the width of a prompt in columns, ignoring colour codes.
fn visible(prompt: &str) -> usize {
    let mut columns = 0;
    let mut escape = false;
    for c in prompt.chars() {
        match c {
            '\x1b' => escape = true,
            c if escape => escape = !c.is_ascii_alphabetic(),
            c if c.is_control() => {}
            _ => columns += 1,
        }
    }
    columns
}

/// Reads one byte of input, or returns `None` at the end of input. The editor does not read ahead, because input after
/// the current line may be meant for the command that the line runs.
fn read_byte() -> io::Result<Option<u8>> {
    let mut byte = Vec::new();
    fd::read(0, &mut byte, 1)?;
    Ok(byte.pop())
}

fn read_key() -> io::Result<Option<Key>> {
    let Some(byte) = read_byte()? else { return Ok(None) };
    Ok(Some(match byte {
        b'\r' | b'\n' => Key::Enter,
        b'\t' => Key::Tab,
        0x7f | 0x08 => Key::Backspace,
        0x1b => return escape(),
        1..=26 => Key::Control(char::from(byte - 1 + b'a')),
        0..=31 => Key::Other,
        32..=126 => Key::Char(byte.into()),
        _ => return wide(byte),
    }))
}

/// Reads the rest of an escape sequence: an arrow key, or a letter with Alt.
fn escape() -> io::Result<Option<Key>> {
    let Some(kind) = read_byte()? else { return Ok(None) };
    if kind != b'[' && kind != b'O' {
        return Ok(Some(if kind.is_ascii_alphabetic() { Key::Alt(kind.into()) } else { Key::Other }));
    }
    let mut number = String::new();
    loop {
        let Some(byte) = read_byte()? else { return Ok(None) };
        match byte {
            0x40..=0x7e => return Ok(Some(sequence(&number, byte))),
            _ if number.len() > 8 => return Ok(Some(Key::Other)),
            _ => number.push(byte.into()),
        }
    }
}

fn sequence(number: &str, last: u8) -> Key {
    match (number, last) {
        ("", b'A') => Key::Up,
        ("", b'B') => Key::Down,
        ("", b'C') => Key::Right,
        ("", b'D') => Key::Left,
        ("", b'H') | ("1" | "7", b'~') => Key::Home,
        ("", b'F') | ("4" | "8", b'~') => Key::End,
        ("3", b'~') => Key::Delete,
        // With Control, the arrow keys move by words.
        ("1;5", b'C') => Key::Alt('f'),
        ("1;5", b'D') => Key::Alt('b'),
        _ => Key::Other,
    }
}

/// Reads the rest of a multi-byte character.
fn wide(first: u8) -> io::Result<Option<Key>> {
    let length = match first {
        0xc0..0xe0 => 2,
        0xe0..0xf0 => 3,
        0xf0..0xf8 => 4,
        _ => return Ok(Some(Key::Other)),
    };
    let mut bytes = vec![first];
    while bytes.len() < length {
        let Some(byte) = read_byte()? else { return Ok(None) };
        bytes.push(byte);
    }
    let character = String::from_utf8(bytes).ok().and_then(|text| text.chars().next());
    Ok(Some(character.map_or(Key::Other, Key::Char)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_take_no_room() {
        assert_eq!(visible("\x1b[1;32mcore@host\x1b[0m $ "), 12);
    }

    #[test]
    fn a_line_goes_on_as_far_as_all_ways_agree() {
        let mut editor = Editor::default();
        let completions = ["systemctl sta", "systemctl sto"].map(str::to_owned);
        editor.go_on("sys", &completions).expect("a place to write to");
        assert_eq!(editor.line.text(), "systemctl st");
        editor.go_on("systemctl st", &["systemctl stop ".to_owned()]).expect("a place to write to");
        assert_eq!(editor.line.text(), "systemctl stop ");
    }
}
