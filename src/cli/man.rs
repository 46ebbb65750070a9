//! `ankusa man`: one manual page for all commands, generated from their help.

use std::io::{self, Write};
use std::process::ExitCode;

use clap::{Arg, Command};
use clap_mangen::Man;

use super::print_result;

const LAST_SECTIONS: &str = r".SH EXIT STATUS
.TP
0
Success.
.TP
1
Failure, or a negative result.
.TP
2
Invalid arguments.
.TP
3
A recount found wrong counters and did not repair them.
.TP
10 to 20
An object store error of ctl blob.
.TP
70
The actors crashed too often; restart the process.
.TP
78
Invalid configuration.
.SH FILES
.TP
/etc/ankusa/ankusa.yml
The configuration, unless \-\-config or ANKUSA_CONFIG names another file.
";

pub(super) fn run(command: Command) -> ExitCode {
    // Writing to a vector does not fail.
    page(command).map_or(ExitCode::FAILURE, |page| print_result(&String::from_utf8_lossy(&page)))
}

fn page(command: Command) -> io::Result<Vec<u8>> {
    let mut command = command.disable_help_subcommand(true);
    command.build();
    let man = Man::new(command.clone()).title("ANKUSA");

    let mut page = Vec::new();
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;
    man.render_synopsis_section(&mut page)?;
    man.render_options_section(&mut page)?;
    writeln!(page, ".SH COMMANDS")?;
    subcommands(&command, "ankusa", &mut page)?;
    page.write_all(LAST_SECTIONS.as_bytes())?;
    Ok(page)
}

/// Writes a subsection for every command below `parent`. An inherited option is described only where it is introduced.
fn subcommands(parent: &Command, path: &str, page: &mut Vec<u8>) -> io::Result<()> {
    let is_inherited = |arg: &Arg| {
        let is_same = |outer: &Arg| outer.is_global_set() && outer.get_id() == arg.get_id();
        arg.get_id() == "help" || parent.get_arguments().any(is_same)
    };

    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        let path = format!("{path} {}", command.get_name());
        writeln!(page, ".SS \"{}\"", path.replace('-', r"\-"))?;
        let own =
            command.clone().mut_args(|arg| if is_inherited(&arg) { arg.hide(true) } else { arg });
        describe(own, page)?;
        subcommands(command, &path, page)?;
    }
    Ok(())
}

/// Writes the synopsis, the description, the options and the example of a command, each as a paragraph.
fn describe(command: Command, page: &mut Vec<u8>) -> io::Result<()> {
    let has_example = command.get_after_help().is_some();
    let man = Man::new(command);
    let mut sections = Vec::new();
    man.render_synopsis_section(&mut sections)?;
    man.render_description_section(&mut sections)?;
    man.render_options_section(&mut sections)?;
    if has_example {
        man.render_extra_section(&mut sections)?;
    }

    // Each rendered section repeats the preamble that the title has already written. Its heading becomes a paragraph break.
    let text = String::from_utf8_lossy(&sections);
    for line in text.lines().filter(|line| !line.contains(".ds Aq")) {
        writeln!(page, "{}", if line.starts_with(".SH") { ".PP" } else { line })?;
    }
    Ok(())
}
