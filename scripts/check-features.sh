#!/usr/bin/env bash
# Checks that a release build includes no canary (a rule deliberately broken for a drill to detect), no simulated ports
# and no test scheduler, and that `cargo install` accepts its features.
# Queries cargo for the features of `ankusa` and the drills; needs no build.
set -euo pipefail
cd "$(dirname "$0")/.."

for package in ankusa-node ankusa-drills; do
  # One line per package: its name, a bar, its enabled features.
  ours=$(cargo tree --edges normal,build --prefix none --format '{p}|{f}' --package "$package" |
    sed -n 's/^\(ankusa[a-z-]*\) .*|\(.*\)$/\1 \2/p' | sort -u)
  # Guard against a vacuous pass: the list must include the package itself.
  grep -q "^$package " <<<"$ours" || { echo "features: cargo does not list $package" >&2; exit 1; }
  if found=$(grep -E '[ ,](canaries|sim|shuttle)(,|$)' <<<"$ours"); then
    printf 'features: the default build of %s enables %s\n' "$package" "$found" >&2
    exit 1
  fi
done

# `cargo install` leaves out the dev-dependencies, and then rejects a feature that names one.
found=$(cargo metadata --no-deps --format-version 1 | jq --raw-output '
  .packages[] | select(.name == "ankusa-node") | [.dependencies[] | select(.kind == null) | .rename // .name] as $installed
  | .features[][] | select(contains("/")) | select(sub("[?]?/.*"; "") | IN($installed[]) | not)')
[ -z "$found" ] || { echo "features: \`cargo install\` cannot enable $found, which belongs to a dev-dependency" >&2; exit 1; }
