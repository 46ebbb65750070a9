#!/usr/bin/env bash
# Compiles a small program with the macro that finds the binary's commit, in and outside a checkout.
#
#   tests/deploy/commit.sh
set -euo pipefail
cd "$(dirname "$0")/../.."
command -v git >/dev/null || { echo "SKIPPED commit: needs git"; exit; }

fail() { echo "commit: $*" >&2; exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
unset ANKUSA_COMMIT "${!GIT_@}"

rustc --edition 2024 --crate-type proc-macro --crate-name ankusa_git_hash --extern proc_macro git-hash/src/lib.rs --out-dir "$work"
echo 'fn main() { let commit: Option<&str> = ankusa_git_hash::commit!(); print!("{}", commit.unwrap_or("none")); }' >"$work/main.rs"

# Prints the commit of a package in a directory. Leaves the files that cargo would watch in main.d.
built_in() {
  CARGO_MANIFEST_DIR=$1 rustc --edition 2024 --deny warnings --emit link,dep-info --extern ankusa_git_hash -L "$work" \
    "$work/main.rs" --out-dir "$work" && "$work/main"
}
checkout=$work/checkout
in_checkout() { git -C "$checkout" -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false "$@"; }

git init --quiet "$checkout"
in_checkout commit --quiet --allow-empty --message first
in_checkout worktree add --quiet "$work/linked"
in_checkout pack-refs --all
for checkout in "$checkout" "$work/linked"; do
  [ "$(built_in "$checkout")" = "$(in_checkout rev-parse --short=8 HEAD)" ] || fail "wrong commit in $checkout"
  mapfile -t watched < <(sed -n 's/:$//p' "$work/main.d")
  before=$(cat "${watched[@]}")
  in_checkout commit --quiet --allow-empty --message second
  [ "$(cat "${watched[@]}")" != "$before" ] || fail "a commit in $checkout would not rebuild the binary"
done

mkdir "$checkout/unpacked" "$work/broken"
[ "$(built_in "$checkout/unpacked")" = none ] || fail "an unpacked archive has the commit of the directory above it"
[ "$(ANKUSA_COMMIT=abc built_in "$checkout")" = abc ] || fail "ANKUSA_COMMIT is ignored"
ln -s "$(type -P false)" "$work/broken/git"
[ "$(ANKUSA_COMMIT='' PATH=$work/broken:$PATH built_in "$checkout")" = none ] || fail "the build needs git"
echo "commit: ok"
