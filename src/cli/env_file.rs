//! `--env-file`: runs a command with the variables of a file in the format of systemd's `EnvironmentFile`.
//!
//! Libraries and `secrets.kek_provider` read the process's own environment, which cannot be changed safely. So the
//! program executes itself again with the variables.

use std::collections::BTreeMap;
use std::io;
use std::iter::Peekable;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::str::Chars;

use super::output::shell_word;
use super::print_error;
use crate::config;

/// Holds the id of the process that has applied the file. The id survives the exec, and a child has another.
const APPLIED: &str = "ANKUSA_ENV_FILE_APPLIED";

/// The name of the packaged service's `EnvironmentFile`.
pub(super) const SERVICE_FILE: &str = "environment";

const LINE_ENDS: [char; 2] = ['\n', '\r'];

/// Returns `Ok` only in the program that already has the variables.
pub(super) fn apply(path: &Path) -> Result<(), String> {
    let pid = std::process::id().to_string();
    if std::env::var(APPLIED).is_ok_and(|applied| applied == pid) {
        return Ok(());
    }

    let about = |text: &str| format!("--env-file {}: {text}", path.display());
    let mut warn = |text: String| print_error(format_args!("warning: {}", about(&text)));
    let variables = config::read(path).and_then(|text| parse(&text, &mut warn));
    let variables = variables.map_err(|why| about(&why))?;

    let error = exec(|command| command.envs(variables));
    Err(format!("--env-file: cannot set the variables: {error}"))
}

/// Executes the program again with no other variables than these. Returns only if it fails.
pub(super) fn exec_with_only(variables: BTreeMap<String, String>) -> io::Error {
    exec(|command| command.env_clear().envs(variables))
}

fn exec(set_variables: impl FnOnce(&mut Command) -> &mut Command) -> io::Error {
    let mut command = match std::env::current_exe() {
        Ok(program) => Command::new(program),
        Err(error) => return error,
    };
    let pid = std::process::id().to_string();
    set_variables(&mut command).args(std::env::args_os().skip(1)).env(APPLIED, pid).exec()
}

/// Returns the variables that a systemd service gets from the file at `path`, which may be missing.
pub(super) fn of_service(path: &Path) -> Result<BTreeMap<String, String>, String> {
    if matches!(path.try_exists(), Ok(false)) {
        return Ok(BTreeMap::new());
    }
    let text = config::read(path)?;
    if let Some(index) = text.lines().position(|line| line.trim_start().starts_with("export ")) {
        let line = index + 1;
        return Err(format!(
            "line {line} starts with `export`, so a systemd service does not get its variable; remove that word"
        ));
    }

    // `--env-file` has printed the warnings already.
    let is_reported = std::env::var_os(APPLIED).is_some();
    let mut warn = |text: String| {
        if !is_reported {
            print_error(format_args!("warning: {}: {text}", path.display()));
        }
    };
    Ok(parse(&text, &mut warn)?.into_iter().collect())
}

/// Returns a warning if the service's file, which is next to the configuration, may set variables that this process lacks.
pub(super) fn unapplied_warning(config_file: &Path) -> Option<String> {
    let path = config_file.with_file_name(SERVICE_FILE);
    if std::env::var_os(APPLIED).is_some() || !path.is_file() {
        return None;
    }

    let problem = match config::read(&path).and_then(|text| parse(&text, &mut drop)) {
        Ok(variables) => {
            // The last assignment applies.
            let variables: BTreeMap<String, String> = variables.into_iter().collect();
            let is_set =
                |name: &str, value: &str| std::env::var(name).is_ok_and(|own| own == value);
            if variables.iter().all(|(name, value)| is_set(name, value)) {
                return None;
            }
            "sets variables that this command lacks".to_owned()
        }
        Err(why) => why,
    };
    Some(format!(
        "{}: {problem}. If the service reads that file, the locations below may be another node's: pass --env-file {}",
        path.display(),
        shell_word(path.display())
    ))
}

/// Returns the name and the value of each assignment. The warnings and the error quote nothing, because the file holds secrets.
fn parse(text: &str, warn: &mut impl FnMut(String)) -> Result<Vec<(String, String)>, String> {
    let mut chars = text.chars().peekable();
    let mut variables = Vec::new();
    loop {
        while chars.next_if(|c| c.is_whitespace()).is_some() {}

        // A quoted value can span lines, so a message names the line at which the assignment starts.
        let start = chars.clone();
        let about = |why: &str| format!("line {} {why}", line_number(text, start.clone()));
        match chars.peek() {
            None => return Ok(variables),
            // Skip a comment.
            Some('#' | ';') => while chars.next_if(|c| !LINE_ENDS.contains(c)).is_some() {},
            Some(_) => {
                let variable = assignment(&mut chars, &mut |why: &str| warn(about(why)));
                variables.extend(variable.map_err(about)?);
            }
        }
    }
}

/// Returns the line of `text` at which its unread `rest` starts.
fn line_number(text: &str, rest: Peekable<Chars<'_>>) -> usize {
    let read = text.strip_suffix(&rest.collect::<String>()).unwrap_or_default();
    read.replace("\r\n", "\n").split(LINE_ENDS).count()
}

/// Reads `NAME=VALUE`. Returns `None` for a line that systemd skips too.
fn assignment(
    chars: &mut Peekable<Chars<'_>>,
    warn: &mut impl FnMut(&str),
) -> Result<Option<(String, String)>, &'static str> {
    let in_name = |c: &char| *c != '=' && !LINE_ENDS.contains(c);
    let written: String = std::iter::from_fn(|| chars.next_if(in_name)).collect();
    let name = written.trim_prefix("export ").trim();

    // The value of an invalid name is read too, so that the next assignment starts after it.
    let value = if chars.next() == Some('=') { Some(value(chars, warn)?) } else { None };
    let Some(value) = value.filter(|_| config::is_variable(name)) else {
        warn("is skipped, because it is not NAME=VALUE");
        return Ok(None);
    };

    if name != written.trim() {
        warn(
            "starts with `export`: this command uses the variable, but a systemd service does not",
        );
    }
    Ok(Some((name.to_owned(), value)))
}

/// Reads a value: any number of quoted parts, and then plain text up to the end of the line.
fn value(
    chars: &mut Peekable<Chars<'_>>,
    warn: &mut impl FnMut(&str),
) -> Result<String, &'static str> {
    let mut value = String::new();
    let mut follows_space = false;

    // Spaces around the quoted parts are dropped.
    while let Some(next) = chars.next_if(|c| matches!(c, ' ' | '\t' | '"' | '\'')) {
        follows_space = next.is_whitespace();
        if !follows_space {
            let text = quoted(chars, next).ok_or("has a quotation mark that is never closed")?;
            value.push_str(&text);
        }
    }

    // Spaces at the end of the plain text are dropped too, unless they are escaped.
    let mut trimmed_length = value.len();
    let in_line = |c: &char| !LINE_ENDS.contains(c);
    while let Some(next) = chars.next().filter(in_line) {
        if next == '#' && follows_space {
            warn("has a # that is part of the value, as in systemd; put a comment on its own line");
        }
        if next == '\\' {
            // A backslash escapes the next character, or continues the line.
            value.extend(chars.next().filter(in_line));
        } else {
            value.push(next);
        }
        follows_space = matches!(next, ' ' | '\t');
        if !follows_space {
            trimmed_length = value.len();
        }
    }
    value.truncate(trimmed_length);
    Ok(value)
}

/// Reads up to the closing `quote`. A backslash escapes only inside double quotes, as in a shell.
fn quoted(chars: &mut Peekable<Chars<'_>>, quote: char) -> Option<String> {
    let mut text = String::new();
    loop {
        let next = chars.next()?;
        if next == quote {
            return Some(text);
        }
        let is_escape = next == '\\' && quote == '"';
        match chars.next_if(|c| is_escape && "\"\\`$\n".contains(*c)) {
            // The line continues.
            Some('\n') => {}
            Some(escaped) => text.push(escaped),
            None => text.push(next),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_read_as_systemd_reads_it() {
        for (line, value) in [
            ("A=", ""),
            ("  A = b c \r", "b c"),
            ("# c\rA=b\r# d", "b"),
            ("no value\nb-c='\nZ=2'\nA=b", "b"),
            ("export A=b=", "b="),
            ("A=$B #c'd\"", "$B #c'd\""),
            ("A=b\\\nc\\ ", "bc "),
            ("A=' b\\\n\"c' ", " b\\\n\"c"),
            (r#"A="b\"\$\n" 'c'"#, r#"b"$\nc"#),
        ] {
            let parsed = parse(&format!("# it's a comment\n\n{line}\n; another\nZ=1"), &mut drop);
            let expected = [("A", value), ("Z", "1")].map(|(a, b)| (a.to_owned(), b.to_owned()));
            assert_eq!(parsed, Ok(expected.to_vec()), "{line}");
        }
    }

    #[test]
    fn a_warning_or_an_error_names_only_its_line() {
        for (text, start) in [
            ("A=b#c\r\n\r\nhunter2\r\nC='d #e'", "line 3 is skipped"),
            ("secret: hunter2==", "line 1 is skipped"),
            ("A=b\rexport C=hunter2", "line 2 starts with `export`"),
            ("A=hunter2 # old", "line 1 has a #"),
            ("A='hunter2' # old", "line 1 has a #"),
            ("A='b\nc'\nD=\"hunter2\n", "line 3 has a quotation mark that is never closed"),
        ] {
            let mut messages = Vec::new();
            let error = parse(text, &mut |warning: String| messages.push(warning)).err();
            assert_eq!(error.is_some(), start.contains("quotation"), "{text}");
            messages.extend(error);
            let [message] = messages.as_slice() else { panic!("{text}: {messages:?}") };
            assert!(message.starts_with(start) && !message.contains("hunter2"), "{message}");
        }
    }
}
