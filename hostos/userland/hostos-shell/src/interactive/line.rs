//! The state of the line being edited: text, cursor, history and history search. This module handles keys but does no
//! terminal I/O.

/// A decoded key press.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    Char(char),
    /// A letter with Control.
    Control(char),
    /// A letter with Alt.
    Alt(char),
    Enter,
    Tab,
    Backspace,
    Delete,
    Left,
    Right,
    Home,
    End,
    Up,
    Down,
    /// A key that the editor ignores.
    Other,
}

/// The result of a key press.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The line has changed.
    Edited,
    /// The line is complete.
    Done,
    /// The user pressed Control-C.
    Interrupted,
    /// Control-D on an empty line.
    End,
    /// The user pressed Tab to request completion.
    Complete,
    /// The user pressed Control-L to clear the screen.
    Clear,
}

#[derive(Default)]
pub(crate) struct Line {
    text: Vec<char>,
    cursor: usize,
    pub(super) history: Vec<String>,
    /// The index of the recalled history entry, and the text typed before recalling it.
    recalled: Option<(usize, Vec<char>)>,
    search: Option<Search>,
    /// The most recently cut text.
    cut: Vec<char>,
}

/// A search backwards through the history.
#[derive(Default)]
struct Search {
    wanted: String,
    found: Option<usize>,
}

impl Line {
    pub(crate) fn text(&self) -> String {
        self.text.iter().collect()
    }

    /// Returns the text before the cursor.
    pub(crate) fn before_cursor(&self) -> String {
        self.text[..self.cursor].iter().collect()
    }

    pub(crate) fn behind_cursor(&self) -> String {
        self.text[self.cursor..].iter().collect()
    }

    /// Returns the prompt to show during a history search.
    pub(crate) fn search_prompt(&self) -> Option<String> {
        let search = self.search.as_ref()?;
        let failed = if search.found.is_none() && !search.wanted.is_empty() { "failed " } else { "" };
        Some(format!("({failed}reverse-i-search)`{}': ", search.wanted))
    }

    /// Replaces the text before the cursor.
    pub(crate) fn set_before_cursor(&mut self, text: &str) {
        let rest = self.text.split_off(self.cursor);
        self.text = text.chars().collect();
        self.cursor = self.text.len();
        self.text.extend(rest);
    }

    /// Returns the text of this line, and resets the state for the next line.
    pub(crate) fn finish(&mut self) -> String {
        let text = self.text();
        self.drop_text();
        text
    }

    pub(crate) fn drop_text(&mut self) {
        self.text.clear();
        self.cursor = 0;
        self.recalled = None;
        self.search = None;
    }

    pub(crate) fn press(&mut self, key: Key) -> Outcome {
        if self.search.is_some()
            && let Some(outcome) = self.press_in_search(&key)
        {
            return outcome;
        }
        match key {
            Key::Enter | Key::Control('j' | 'm') => return Outcome::Done,
            Key::Control('c') => return Outcome::Interrupted,
            Key::Control('d') if self.text.is_empty() => return Outcome::End,
            Key::Tab | Key::Control('i') => return Outcome::Complete,
            Key::Control('l') => return Outcome::Clear,
            Key::Control('r') => self.search = Some(Search::default()),
            Key::Char(c) => {
                self.text.insert(self.cursor, c);
                self.cursor += 1;
            }
            Key::Backspace | Key::Control('h') => self.cut(self.cursor.saturating_sub(1)..self.cursor, false),
            Key::Delete | Key::Control('d') => self.cut(self.cursor..self.cursor + 1, false),
            Key::Left | Key::Control('b') => self.cursor = self.cursor.saturating_sub(1),
            Key::Right | Key::Control('f') => self.cursor = (self.cursor + 1).min(self.text.len()),
            Key::Home | Key::Control('a') => self.cursor = 0,
            Key::End | Key::Control('e') => self.cursor = self.text.len(),
            Key::Alt('b') => self.cursor = self.word_start(|c| c.is_alphanumeric()),
            Key::Alt('f') => self.cursor = self.word_end(),
            Key::Control('k') => self.cut(self.cursor..self.text.len(), true),
            Key::Control('u') => self.cut(0..self.cursor, true),
            Key::Control('w') => self.cut(self.word_start(|c| !c.is_whitespace())..self.cursor, true),
            Key::Alt('d') => self.cut(self.cursor..self.word_end(), true),
            Key::Control('y') => {
                let text = self.before_cursor() + &self.cut.iter().collect::<String>();
                self.set_before_cursor(&text);
            }
            Key::Up | Key::Control('p') => self.recall_older(),
            Key::Down | Key::Control('n') => self.recall_newer(),
            Key::Control(_) | Key::Alt(_) | Key::Other => {}
        }
        Outcome::Edited
    }

    /// Handles a key during a search. Returns `None` if the key ends the search and must be handled normally.
    fn press_in_search(&mut self, key: &Key) -> Option<Outcome> {
        let search = self.search.as_mut()?;
        let mut newest = self.history.len();
        match key {
            Key::Char(c) => search.wanted.push(*c),
            Key::Backspace | Key::Control('h') => {
                search.wanted.pop();
            }
            Key::Control('r') => newest = search.found.unwrap_or(newest),
            Key::Control('g') => {
                self.drop_text();
                return Some(Outcome::Edited);
            }
            _ => {
                self.search = None;
                return None;
            }
        }
        let older = self.history[..newest].iter().rposition(|line| line.contains(&search.wanted));
        search.found = if *key == Key::Control('r') { older.or(search.found) } else { older };
        if let Some(at) = search.found {
            self.text = self.history[at].chars().collect();
            self.cursor = self.text.len();
        }
        Some(Outcome::Edited)
    }

    fn cut(&mut self, range: std::ops::Range<usize>, keep: bool) {
        let range = range.start..range.end.min(self.text.len());
        if range.is_empty() {
            return;
        }
        self.cursor = range.start;
        let cut: Vec<char> = self.text.drain(range).collect();
        if keep {
            self.cut = cut;
        }
    }

    fn word_start(&self, inside: impl Fn(char) -> bool) -> usize {
        let before = &self.text[..self.cursor];
        let end = before.iter().rposition(|c| inside(*c)).map_or(0, |at| at + 1);
        before[..end].iter().rposition(|c| !inside(*c)).map_or(0, |at| at + 1)
    }

    fn word_end(&self) -> usize {
        let skip = |from: usize, inside: bool| {
            let rest = &self.text[from..];
            from + rest.iter().position(|c| c.is_alphanumeric() != inside).unwrap_or(rest.len())
        };
        skip(skip(self.cursor, false), true)
    }

    fn recall_older(&mut self) {
        let at = self.recalled.as_ref().map_or(self.history.len(), |(at, _)| *at);
        let Some(older) = at.checked_sub(1) else { return };
        let typed = self.recalled.take().map_or_else(|| self.text.clone(), |(_, typed)| typed);
        self.text = self.history[older].chars().collect();
        self.cursor = self.text.len();
        self.recalled = Some((older, typed));
    }

    fn recall_newer(&mut self) {
        let Some((at, typed)) = self.recalled.take() else { return };
        self.text = match self.history.get(at + 1) {
            Some(newer) => newer.chars().collect(),
            None => typed.clone(),
        };
        self.cursor = self.text.len();
        self.recalled = (at + 1 < self.history.len()).then_some((at + 1, typed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(line: &mut Line, text: &str) {
        for c in text.chars() {
            line.press(Key::Char(c));
        }
    }

    fn line_of(history: &[&str]) -> Line {
        Line { history: history.iter().map(|&line| line.to_owned()).collect(), ..Line::default() }
    }

    #[test]
    fn editing() {
        let mut line = Line::default();
        typed(&mut line, "echo one two");
        line.press(Key::Control('w'));
        line.press(Key::Home);
        line.press(Key::Delete);
        typed(&mut line, "E");
        assert_eq!((line.text().as_str(), line.before_cursor().as_str()), ("Echo one ", "E"));
        line.press(Key::End);
        line.press(Key::Control('y'));
        line.press(Key::Alt('b'));
        line.press(Key::Alt('b'));
        line.press(Key::Control('k'));
        assert_eq!(line.text(), "Echo ");
        line.press(Key::Control('u'));
        assert_eq!(line.press(Key::Control('d')), Outcome::End);
        typed(&mut line, "x");
        assert_eq!(line.press(Key::Control('d')), Outcome::Edited, "there is text before the cursor");
    }

    #[test]
    fn history_comes_back_and_what_was_typed_too() {
        let mut line = line_of(&["first", "second"]);
        typed(&mut line, "thi");
        line.press(Key::Up);
        assert_eq!(line.text(), "second");
        line.press(Key::Up);
        line.press(Key::Up);
        assert_eq!(line.text(), "first");
        line.press(Key::Down);
        line.press(Key::Down);
        assert_eq!(line.text(), "thi");
        assert_eq!(line.finish(), "thi");
    }

    #[test]
    fn the_history_is_searched_backwards() {
        let mut line = line_of(&["docker ps -a", "ls", "docker ps"]);
        line.press(Key::Control('r'));
        typed(&mut line, "ps");
        assert_eq!(line.text(), "docker ps");
        line.press(Key::Control('r'));
        assert_eq!(line.text(), "docker ps -a");
        typed(&mut line, "!");
        assert!(line.search_prompt().is_some_and(|prompt| prompt.starts_with("(failed")));
        line.press(Key::Backspace);
        assert_eq!(line.press(Key::Enter), Outcome::Done);
        assert_eq!(line.finish(), "docker ps");
    }
}
