//! The page of the commands, from the binary's help.

use std::process::Command;

use crate::{check, table, text};

const INTRODUCTION: &str = "\
`ankusa COMMAND --help` and `man ankusa` show the same text. [Command line](command-line.md) describes the behaviour that all
commands share, such as times, output and exit codes.
";

/// A command, an argument or an option in the help.
#[derive(PartialEq)]
struct Entry {
    section: String,
    name: String,
    help: String,
}

#[test]
fn the_commands_page_is_current() {
    let page = format!("{INTRODUCTION}{}", command(&["ankusa"], &[]));
    assert!(page.contains("\n### ankusa ctl dlq list\n"), "the help was not parsed: {page}");
    check("commands", "Commands", "the help texts and examples in `src/cli`", &page);
}

/// Formats a command and its subcommands. A global option is shown only where it is introduced.
fn command(words: &[&str], of_parent: &[Entry]) -> String {
    let name = words.join(" ");
    let mut binary = Command::new(env!("CARGO_BIN_EXE_ankusa"));
    let output = binary.args(&words[1..]).arg("-h").output().unwrap();
    assert!(output.status.success(), "{name}");
    let help = String::from_utf8(output.stdout).unwrap();
    let (about, help) = help.split_once("\n\nUsage: ").expect(&name);
    let (help, example) = help.split_once("\nExample:\n").unwrap_or((help, ""));
    let (usage, sections) = help.split_once("\n\n").expect(&name);
    let entries = entries(&name, sections);
    let is_command = |entry: &&Entry| entry.name.starts_with(char::is_alphabetic);
    let children: Vec<&Entry> = entries.iter().filter(is_command).collect();
    let is_global = |entry: &&Entry| entry.section == "Global options";
    let row = |entry: &Entry| [format!("`{}`", entry.name), text(&entry.help)];

    let level = if words.len() > 2 { "###" } else { "##" };
    let mut page = format!("\n{level} {name}\n\n{}.\n", text(about));
    if children.is_empty() {
        assert!(!example.is_empty(), "{name} has no example");
        page += &format!("\nUsage: `{usage}`\n");
        let own = entries.iter().filter(|entry| !is_global(entry));
        page += &table(["Argument or option", "Description"], own.map(row));
        return format!("{page}\n```sh\n{}\n```\n", example.trim());
    }
    let link = |child: &&Entry| format!("[`{0}`](#{1}-{0})", child.name, words.join("-"));
    for group in children.chunk_by(|a, b| a.section == b.section) {
        let links: Vec<_> = group.iter().map(link).collect();
        page += &format!("\n{}: {}.\n", group[0].section, links.join(", "));
    }
    let introduced = entries.iter().filter(is_global).filter(|entry| !of_parent.contains(entry));
    page += &table(["Option of all these commands", "Description"], introduced.map(row));
    page.extend(
        children.iter().map(|it| command(&[words, &[it.name.as_str()]].concat(), &entries)),
    );
    page
}

/// Parses the sections below the usage line, without the entries for the help and the version.
fn entries(command: &str, sections: &str) -> Vec<Entry> {
    let mut entries = Vec::new();
    for (section, lines) in sections.split("\n\n").map(|it| it.split_once(":\n").expect(it)) {
        for line in lines.lines().map(str::trim) {
            // Two spaces separate an entry from its description.
            let (name, help) =
                line.split_once("  ").unwrap_or_else(|| panic!("{command}: {line} has no help"));
            let [section, name, help] = [section, name, help.trim()].map(str::to_owned);
            entries.push(Entry { section, name, help });
        }
    }
    entries.retain(|entry| !["help", "-h, --help", "-V, --version"].contains(&entry.name.as_str()));
    entries
}
