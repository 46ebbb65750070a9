//! One example for each command. The help, the manual page and `docs/reference/commands.md` show it.

use clap::Command;

/// One line for each command that has no subcommands. The test splits a line at spaces, so use no quotes.
const EXAMPLES: &str = "\
ankusa init --provider stripe --provider github --worker https://worker.example/hooks --store s3://hooks/node-a
ankusa start --config ankusa.yml --watch
ankusa demo
ankusa send github --type push --key test-1
ankusa listen github/laptop --url https://hooks.example:4005 --to http://localhost:3000/hooks --token-file pull.token
ankusa check-config --config ankusa.yml --production
ankusa print-config --config ankusa.yml
ankusa config-schema > ankusa.schema.json
ankusa version
ankusa completions bash > /etc/bash_completion.d/ankusa
ankusa man > ankusa.1
ankusa secret new > worker-secret
ankusa secrets rewrap --dry-run
ankusa healthcheck --socket /var/lib/ankusa/default/control.sock
ankusa recount --repair
ankusa migrate --dry-run
ankusa blob-check --env-file /etc/ankusa/environment
ankusa inspect /var/lib/ankusa/default/store --json
ankusa salvage --to /mnt/spare/store
ankusa backup list
ankusa backup verify --env-file /etc/ankusa/environment
ankusa backup rehearse --scratch /mnt/spare
ankusa restore --to /mnt/spare/store
ankusa drain --all
ankusa intake check
ankusa recover --dry-run
ankusa ctl status --check
ankusa ctl attention list
ankusa ctl attention dismiss dead_letters
ankusa ctl peers list
ankusa ctl peers retire node-b
ankusa ctl tree
ankusa ctl ready
ankusa ctl metrics --url https://node1.internal:4002 --token-file operator.token
ankusa ctl traffic --since 7d --by day,type --source stripe
ankusa ctl rejections stripe
ankusa ctl tail --source github
ankusa ctl hooks --limit 10
ankusa ctl search --source stripe --outcome dead --since 2h
ankusa ctl hook 019b7a3e-5c41-7d02-8f6a-3b9e1c4d7a20 --body > body.json
ankusa ctl try 019b7a3e-5c41-7d02-8f6a-3b9e1c4d7a20 source.yml
ankusa ctl archive status
ankusa ctl archive flush
ankusa ctl archive prune --until 90d --dry-run
ankusa ctl archive reconcile --node node-b
ankusa ctl archive verify --day 2026-12-25
ankusa ctl export --source stripe --since 7d > hooks.jsonl
ankusa ctl audit --action source.update --since 7d
ankusa ctl backup now --keep 7d
ankusa ctl backup status
ankusa ctl backup list
ankusa ctl backup verify
ankusa ctl backup take-over --dry-run
ankusa ctl backup discard --all --dry-run
ankusa ctl stats acme
ankusa ctl tenants list --limit 20
ankusa ctl tenants erase acme --dry-run
ankusa ctl tenants erase-status acme
ankusa ctl deliveries --source stripe --state scheduled
ankusa ctl sinks list --source stripe
ankusa ctl sinks destinations
ankusa ctl sinks pause --source stripe --sink worker
ankusa ctl sinks resume --source stripe --sink worker
ankusa ctl resend evt_123
ankusa ctl retry --source stripe --sink worker
ankusa ctl dlq list --source stripe --since 1h
ankusa ctl dlq replay --source stripe --since 1h
ankusa ctl dlq purge --source stripe --until 30d --dry-run
ankusa ctl replays start archive --source stripe --since 6h --until 1h --rate 100 --watch
ankusa ctl replays list
ankusa ctl replays show 019b7a41-0e92-7b6c-a1d4-58f0c27e9b13 --watch
ankusa ctl replays pause 019b7a41-0e92-7b6c-a1d4-58f0c27e9b13
ankusa ctl replays resume 019b7a41-0e92-7b6c-a1d4-58f0c27e9b13 --rate 600/min
ankusa ctl replays cancel 019b7a41-0e92-7b6c-a1d4-58f0c27e9b13
ankusa ctl catch-up github --since 2h --dry-run
ankusa ctl rate-limits list
ankusa ctl rate-limits get acme
ankusa ctl rate-limits set acme --rate 50 --burst 100
ankusa ctl rate-limits unset acme
ankusa ctl quarantine list --source stripe
ankusa ctl quarantine release --source stripe
ankusa ctl quarantine purge --source stripe --until 7d --dry-run
ankusa ctl sources list default
ankusa ctl sources get acme stripe
ankusa ctl sources put acme stripe source.yml
ankusa ctl sources patch acme stripe change.yml
ankusa ctl sources delete acme stripe --dry-run
ankusa ctl secrets rewrap --dry-run
ankusa ctl routes list
ankusa ctl routes get github
ankusa ctl routes put github route.yml
ankusa ctl routes delete github --dry-run
ankusa ctl routes test POST /webhooks/github 203.0.113.7
ankusa ctl blob ls node-a/ --store backup
ankusa ctl blob put notes/test.txt test.txt --store segments --if-absent
ankusa ctl blob get notes/test.txt copy.txt --store segments
ankusa ctl blob stat notes/test.txt --store segments
ankusa ctl blob rm notes/test.txt --store segments --dry-run
ankusa ctl purge acme --state pending,dead --dry-run
ankusa ctl erase --text ann@example.com --dry-run
ankusa ctl erases
ankusa ctl recount
ankusa ctl dump > rows.jsonl
ankusa ctl store reopen
ankusa ctl scrub --now
ankusa ctl reload
ankusa ctl crash dispatch
ankusa ctl stop --wait --timeout 90s";

/// Adds the examples to the help of the commands below `parent`. `path` is the parent's words, such as `ankusa ctl`.
pub(super) fn attach(parent: Command, path: &str) -> Command {
    parent.mut_subcommands(|command| {
        let path = format!("{path} {}", command.get_name());
        if command.has_subcommands() {
            return attach(command, &path);
        }
        match example_of(&path) {
            Some(example) => command.after_help(format!("Example:\n  {example}")),
            None => command,
        }
    })
}

fn example_of(path: &str) -> Option<&'static str> {
    let ends_a_word = |rest: &str| rest.is_empty() || rest.starts_with(' ');
    EXAMPLES.lines().find(|line| line.strip_prefix(path).is_some_and(ends_a_word))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::parser;

    /// Checks the commands below `parent`, and returns their number.
    fn check_below(parent: &Command, path: &str) -> usize {
        let mut commands = 0;
        for command in parent.get_subcommands() {
            let path = format!("{path} {}", command.get_name());
            if command.has_subcommands() {
                commands += check_below(command, &path);
                continue;
            }
            assert!(command.get_after_help().is_some(), "{path} has no example");
            let example = example_of(&path).unwrap();
            let words = example.split(' ').take_while(|word| *word != ">");
            let parsed = parser().try_get_matches_from(words);
            let matches = parsed.unwrap_or_else(|error| panic!("{example}: {error}"));
            let (mut level, mut names) = (&matches, vec!["ankusa"]);
            while let Some((name, below)) = level.subcommand() {
                names.push(name);
                level = below;
            }
            assert_eq!(names.join(" "), path);
            commands += 1;
        }
        commands
    }

    #[test]
    fn every_command_has_one_example_that_parses_as_that_command() {
        assert_eq!(check_below(&parser(), "ankusa"), EXAMPLES.lines().count());
    }
}
