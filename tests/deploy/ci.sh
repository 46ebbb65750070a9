#!/usr/bin/env bash
# Runs .ci/run in a directory whose make targets only record their calls.
#
#   tests/deploy/ci.sh
set -euo pipefail
cd "$(dirname "$0")/../.."

fail() { echo "ci: $*" >&2; exit 1; }
work=$(realpath "$(mktemp -d)")
trap 'rm -rf "$work"' EXIT
unset ANKUSA_SEED ANKUSA_LIMIT_MINUTES CARGO_TARGET_DIR MAKEFLAGS

gate='check test test-more test-contracts drills-gate'
sed -n 's/^\(test[a-z-]*\):.*##.*/\1/p' Makefile | while read -r suite; do
  [[ " $gate " == *" $suite "* ]] || grep --quiet --recursive --word-regexp -- "$suite" .github/workflows ||
    fail "neither the gate nor a workflow runs make $suite"
done

cp --parents .ci/{run,allowed-skips} scripts/{check-skips,keep-evidence}.sh "$work"
cd "$work"
export work ANKUSA_CACHE=$work/cache PATH=$work/bin:$PATH
logs=cache/ci-target/test-logs

ln -s "$(type -P true)" scripts/setup.sh
mkdir bin
# shellcheck disable=SC2016 # The script expands them.
printf '#!/bin/sh\necho "cargo $*" >>"$work/called"\n' >bin/cargo
# shellcheck disable=SC2016 # These are make's variables.
for step in $gate drills; do printf '%s:\n\t@./target.sh $@ $(SEED)\n' "$step"; done >Makefile
# A target prints, fails or hangs if a file says so. One that hangs holds a lock, like a build, in a child that ignores SIGTERM.
cat >target.sh <<'END'
#!/bin/sh
cd "$work"
echo "$1" >>called
echo "$2" >seed
[ ! -e "$1.prints" ] || cat "$1.prints"
[ ! -e "$1.hangs" ] || { (trap '' TERM; flock lock sh -c 'touch hanging; sleep 600') & wait; }
[ ! -e "$1.fails" ]
END
chmod +x bin/cargo target.sh

# Runs $script with the arguments after $2, and expects the exit code $1 and the calls $2.
expect() {
  local status=0
  : >called
  "${script:-.ci/run}" "${@:3}" >output 2>&1 </dev/null || status=$?
  [ "$status: $(xargs <called)" = "$1: $2" ] || fail "'${*:3}' exited $status after '$(xargs <called)': $(<output)"
}

mkdir -p "$logs"/{explore,earlier}
expect 0 "$gate"
[[ -d $logs/explore && ! -e $logs/earlier ]] || fail "a run must delete the earlier logs, but not the findings of make explore"
[ "$(<seed)" = 1 ] || fail "the seed is not fixed"
ANKUSA_SEED=7 expect 0 'drills test' drills test
[ "$(<seed)" = 7 ] || fail "ANKUSA_SEED is ignored"
expect 2 '' test tset
ANKUSA_SEED=seven expect 2 ''

# Another checkout must not reuse the build of our crates.
mkdir clone
cp --recursive .ci scripts Makefile target.sh clone
script=clone/.ci/run expect 0 'cargo clean --workspace test' test
expect 0 'cargo clean --workspace test' test
expect 0 test test

echo 'SKIPPED unlisted: a tool is missing' >test.prints
expect 1 'test drills' test drills
grep -q '^== test: FAILED: skipped a test' output || fail "a skip is not reported: $(<output)"

# A failed step runs once, stops no other, and its messages and files are kept.
mkdir drill-Ab12Cd
printf -- '---- a_test stdout ----\nthe cause\n' >test.prints
echo "evidence: $work/drill-Ab12Cd" >drills-gate.prints
touch test.fails drills-gate.fails
MAKEFLAGS=--ignore-errors expect 1 "$gate"
[[ $(tail -n 1 output) == *': .ci/run test drills-gate' ]] || fail "the last line does not name the failed steps: $(<output)"
sed -n '/^== from /,$p' output | grep -x 'the cause' >/dev/null || fail "the cause is not quoted at the end: $(<output)"
grep -qx 'the cause' "$logs/test.log" || fail "the output of a step is not kept"
[ -d "$logs/drill-Ab12Cd" ] || fail "the files of a drill are not kept"
rm ./*.fails ./*.prints

touch test.hangs
for signal in TERM HUP; do
  rm -f hanging called
  # A script cannot trap a signal that is ignored at its start, as under nohup.
  env --default-signal=HUP .ci/run test drills >output 2>&1 &
  timeout 60 sh -c 'until [ -e hanging ]; do sleep 0.05; done'
  ! .ci/run drills >/dev/null 2>&1 || fail "two runs shared a build directory"
  kill -s "$signal" $!
  ! wait $! || fail "a run passed after SIG$signal"
  [ "$(<called)" = test ] || fail "a run continued after SIG$signal"
  flock --wait 60 lock true || fail "a step outlived SIG$signal"
done

sed -i 's/^limit_s=.*/limit_s=5/' .ci/run
expect 1 test test drills
grep -q '^== test: FAILED: out of time' output || fail "the time limit is not reported: $(<output)"
grep -q '^== drills: NOT RUN' output || fail "a step without time is not reported: $(<output)"
flock --wait 60 lock true || fail "a step outlived its time limit"
