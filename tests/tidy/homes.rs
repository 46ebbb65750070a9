//! Knowledge that belongs to one file. Tests and drills may repeat it, to check the node independently.

use super::source::{Failure, Kind, Source, Token};

const ROWS: &str = "core/src/model/store/keys/meta.rs";

pub(crate) fn singleton_rows_are_in_their_table(sources: &[Source]) -> Vec<Failure> {
    outside(sources, ROWS, &format!("declare this row in {ROWS}"), |tokens, at| {
        tokens[at].kind == Kind::Str && tokens[at].text.starts_with("m:")
    })
}

/// Reports each token of the libraries at which `is_found` holds, except in the file `home`.
fn outside(
    sources: &[Source],
    home: &str,
    advice: &str,
    is_found: fn(&[Token], usize) -> bool,
) -> Vec<Failure> {
    let mut failures = Vec::new();
    for source in sources.iter().filter(|it| it.is_rust() && !it.is_test() && it.path != home) {
        if ["core/", "actors/", "blob/", "io/", "src/"]
            .iter()
            .any(|root| source.path.starts_with(root))
        {
            let tokens = &source.shipped().tokens;
            let found = (0..tokens.len()).filter(|at| is_found(tokens, *at));
            failures.extend(found.map(|at| source.failure(tokens[at].line, "home", advice)));
        }
    }
    failures
}

#[cfg(test)]
mod tests {
    use super::super::source::file;
    use super::*;

    const CODE: &str = "// \"m:a\"\nf(b\"m:a\");\nformat!(\"m:{b}\");\nf(\"form:\");\n";

    fn lines(rule: fn(&[Source]) -> Vec<Failure>, path: &str) -> Vec<usize> {
        rule(&[file(path, CODE)]).iter().map(|failure| failure.line).collect()
    }

    #[test]
    fn a_row_outside_the_table_fails() {
        assert_eq!(lines(singleton_rows_are_in_their_table, "actors/src/a.rs"), [2, 3]);
        for path in [ROWS, "actors/tests/a.rs", "drills/src/a.rs"] {
            assert_eq!(lines(singleton_rows_are_in_their_table, path), [0; 0]);
        }
    }
}
