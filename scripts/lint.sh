#!/usr/bin/env bash
# Runs the linters and type checkers of every language except Rust. It installs them, and needs no built node. `make check`
# calls it.
#
#   scripts/lint.sh [LANGUAGE...]      shell, python, javascript, go or java; the default is all of them
#
# Two languages are checked at a time, and a failure does not stop the others. tests/deploy/configurations.sh lints the chart
# and the workflows.
set -euo pipefail
cd -P "$(dirname "$0")/.."

lint_shell() {
  shellcheck .ci/run scripts/*.sh tests/*/*.sh tests/hosts/parts/*.sh deploy/debian/{postinst,prerm,postrm}
}

lint_python() {
  local venv version directory width target options
  venv=$(scripts/test-tools.sh python)/python
  version=$(<.python-version)

  for directory in scripts tests/{customers,hosts,github,manual,oracles} tests/clients/{auth,differential,schemas,sqs} examples/workers/python; do
    case $directory in tests/oracles | examples/*) width=88 ;; *) width=120 ;; esac
    # The program in tests/hosts runs in a Debian 12 guest, with Debian's Python.
    case $directory in tests/hosts) target=py311 ;; *) target=py${version/./} ;; esac
    options=(--quiet --no-cache --target-version "$target" --line-length "$width")
    # Ruff recognizes a program's own modules only in the working directory.
    env --chdir "$directory" "$venv/bin/ruff" check "${options[@]}" || { echo "in $directory"; return 1; }
    "$venv/bin/ruff" format --diff "${options[@]}" "$directory"
  done
  "$venv/bin/mypy" --strict --python-version "$version" --no-error-summary --cache-dir "$venv/mypy/lint" \
    scripts tests/{hosts,github,oracles,clients/differential,clients/schemas} examples/workers/python
}

# The tools run on a copy, so that node_modules stays out of the checkout.
lint_javascript() {
  local tools directory
  tools=$(scripts/test-tools.sh node worker)

  mkdir "$work/oracles"
  cp -r tests/console tests/clients/{auth,handlers,sqs} tests/tools/package.json "$work"
  cp -r src/front/console/assets "$work/console"
  cp tests/oracles/*.mjs tests/clients/sqs/eslint.config.js "$work/oracles"
  cp -r examples/workers/javascript "$work/worker"
  ln -s "$tools/node/node_modules" "$work"
  rm -rf "$work/worker/node_modules"
  ln -s "$tools/worker/node_modules" "$work/worker"

  for directory in console auth handlers sqs oracles; do
    (cd "$work/$directory" && ../node_modules/.bin/eslint --max-warnings 0 .)
  done
  (cd "$work/console" && ../node_modules/.bin/tsc)
  (cd "$work/worker" && node_modules/.bin/eslint --max-warnings 0 . && node_modules/.bin/tsc)
}

lint_go() {
  gofmt -d examples/workers/go | diff /dev/null -
  go vet -C examples/workers/go .
}

lint_java() {
  local tools
  tools=$(scripts/test-tools.sh aws-sdk)
  javac --release 25 -Xlint:all -Werror -cp "$tools/aws-sdk/libs/*" -d "$work" tests/clients/sqs/*.java
}

# The slowest come first, so that none runs alone at the end.
[ $# -gt 0 ] || set -- python go javascript shell java
for language in "$@"; do
  declare -F "lint_$language" >/dev/null ||
    { echo "lint: unknown language $language; valid languages are shell, python, javascript, go and java" >&2; exit 2; }
done
scripts/setup.sh --lint

# Checks one language, and prints its output in one piece.
check_language() {
  local work output result=ok
  work=$(mktemp -d)
  output=$(work=$work bash -euo pipefail -c "lint_$1" 2>&1) || result=FAILED
  rm -rf "$work"
  printf '%slint: %s: %s in %d s\n' "${output:+$output$'\n'}" "$1" "$result" "$SECONDS"
  [ "$result" = ok ]
}
export -f check_language "${@/#/lint_}"
printf '%s\n' "$@" | xargs --max-args 1 --max-procs 2 bash -c 'check_language "$@"' _
