//! Joins the steps of several findings into one text, in which each step appears once.

const COMMAND: &str = "`ankusa ctl ";

/// The word before a command that a step advises. Other commands only show more.
const RUN: &str = "run ";

/// A sentence of a step. It can advise the same action for several subjects.
struct StepSentence {
    /// The text before its command, or all of a sentence that does not advise one.
    start: String,
    /// Without [`COMMAND`] and the final backtick.
    commands: Vec<String>,
    end: String,
}

impl StepSentence {
    fn parse(text: &str) -> Self {
        if let Some((start, rest)) = text.split_once(COMMAND)
            && start.to_ascii_lowercase().ends_with(RUN)
            && let Some((command, end)) = rest.split_once('`')
        {
            return Self { start: start.into(), commands: vec![command.into()], end: end.into() };
        }
        Self { start: text.into(), commands: Vec::new(), end: String::new() }
    }

    fn verb(&self) -> Option<&str> {
        self.commands.first()?.split(' ').next()
    }

    /// Whether the two differ at most in the arguments of their commands.
    fn is_like(&self, other: &Self) -> bool {
        self.start == other.start && self.end == other.end && self.verb() == other.verb()
    }

    fn includes(&self, other: &Self) -> bool {
        self.is_like(other) && other.commands.iter().all(|command| self.commands.contains(command))
    }

    fn text(&self) -> String {
        let commands = self.commands.iter().map(|command| format!("{COMMAND}{command}`"));
        let commands = Vec::from_iter(commands).join(&format!(", and {RUN}"));
        format!("{}{commands}{}", self.start, self.end)
    }
}

/// Omits each sentence that another one includes, and merges those that differ only in the arguments of their commands.
pub(super) fn join_steps(steps: impl Iterator<Item = String>) -> String {
    let mut sentences = Vec::<StepSentence>::new();
    for step in steps {
        let earlier_count = sentences.len();
        for text in step.split_inclusive(". ").map(str::trim_end) {
            let sentence = StepSentence::parse(text);
            if sentences.iter().any(|earlier| earlier.includes(&sentence)) {
                continue;
            }

            // A command that follows a new repair must stay behind it.
            let may_move = sentences.len() == earlier_count;
            match sentences.iter_mut().find(|earlier| may_move && earlier.is_like(&sentence)) {
                Some(earlier) => earlier.commands.extend(sentence.commands),
                None => sentences.push(sentence),
            }
        }
    }

    // "Repair the worker." adds nothing to "Repair the worker, and run …".
    let texts: Vec<String> = sentences.iter().map(StepSentence::text).collect();
    let is_continued = |text: &str| {
        let clause = format!("{},", text.trim_suffix('.'));
        texts.iter().any(|other| other.starts_with(&clause))
    };
    let kept = texts.iter().map(String::as_str).filter(|text| !is_continued(text));
    Vec::from_iter(kept).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_joins_an_earlier_sentence_unless_it_follows_its_own_repair() {
        let joined = |steps: [&str; 2]| {
            let steps = steps.into_iter().map(|step| step.replace('<', COMMAND));
            join_steps(steps).replace(COMMAND, "<")
        };
        for (steps, expected) in [
            (["Fix. Then run <x a`."; 2], "Fix. Then run <x a`."),
            (
                ["Fix. Then run <x a`.", "Fix. Then run <x b`."],
                "Fix. Then run <x a`, and run <x b`.",
            ),
            (["Run <x a`.", "Run <y a`."], "Run <x a`. Run <y a`."),
            (["Fix. Run <x a`.", "Check. Run <x b`."], "Fix. Run <x a`. Check. Run <x b`."),
        ] {
            assert_eq!(joined(steps), expected);
        }
    }
}
