#!/usr/bin/env bash
# Lints and renders the Helm chart, passes every configuration under deploy/ through `check-config`, and checks the Compose file,
# the image's build context and the hosted workflows.
#
#   tests/deploy/configurations.sh BINARY
#
# Debian has no package of `helm` or `actionlint`. One that is not on the PATH is installed from conda-forge with micromamba.
# Without micromamba, its checks are skipped with a message.
set -euo pipefail
binary=$(realpath "$1")
cd "$(dirname "$0")/../.."

fail() { echo "deploy: $*" >&2; exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Runs a command of the binary on a configuration, with the variables that the deployments provide.
ankusa() {
  env -i POD_NAME=ankusa-1 ANKUSA_DATA_DIR=/var/lib/ankusa S3_SECRET_KEY=not-a-real-key BACKUP_KEY="$("$binary" secret new)" \
    ANKUSA_ADMIN_TOKEN=an-admin-token-for-a-test ANKUSA_METRICS_TOKEN=a-metrics-token-for-a-test \
    GITHUB_WEBHOOK_SECRET=a-provider-secret SINK_SECRET="$("$binary" secret new)" "$binary" "$1" --config "$2"
}

check() { ankusa check-config "$1" >"$work/log" 2>&1 || fail "$1: $(<"$work/log")"; }
check deploy/systemd/ankusa.yml
check deploy/compose/ankusa/ankusa.yml

mounts=$(grep -oP '^ +- \K\.[^:]*' deploy/compose/compose.yaml)
for mount in $mounts; do
  [ -d "deploy/compose/$mount" ] || fail "Compose mounts $mount, which is not a directory"
done
[ "$(grep ^USER Dockerfile)" = 'USER 10001:10001' ] || fail "the image's user is not the chart's numeric one"

# A copy of the allowed paths replaces the build context. Only tests include files from tests/ and docs/.
[ "$(grep -v -m 1 '^#' .dockerignore)" = '*' ] || fail ".dockerignore is not an allow-list"
mkdir "$work/context"
sed -n 's/^!//p' .dockerignore | xargs cp --recursive --parents --target-directory "$work/context"
metadata=$(cargo metadata --no-deps --offline --format-version 1 --manifest-path "$work/context/Cargo.toml") ||
  fail ".dockerignore excludes a package"
declared=$(sed -n '/^\[\[/{n; s/^name = //p}' Cargo.toml)
for target in $declared; do
  [[ $metadata == *"\"name\":$target,\"src_path\""* ]] || fail ".dockerignore excludes the target $target, which Cargo requires"
done
included=$(grep -roP --include '*.rs' 'include_(str|bytes)!\("\K[^"]+' src ./*/src | sed 's|[^/]*:||' | xargs realpath --relative-to .)
for file in $included $(grep -oP '^COPY \K[^-. ]\S*' Dockerfile); do
  [[ -e $work/context/$file || $file =~ (^|/)(tests|docs)/ ]] || fail ".dockerignore excludes $file, which the build reads"
done

# Installs a program from a package of conda-forge, if it is missing. Returns 1 without micromamba.
provide() {
  local tools=${ANKUSA_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ankusa}/$1
  PATH=$PATH:$tools/bin
  ! command -v "$1" >/dev/null || return 0
  command -v micromamba >/dev/null || { echo "SKIPPED $1: install $1 or micromamba"; return 1; }
  micromamba create --quiet --yes --prefix "$tools" --override-channels --channel conda-forge "$2" || fail "cannot install $2"
}

if provide actionlint actionlint; then actionlint .github/workflows/*.yml; fi

workflow=.github/workflows/release.yml
build_image=$(sed -n 's/^ *container: //p' "$workflow")
grep -qF "FROM $build_image AS" Dockerfile || fail "$workflow and the Dockerfile build in different images"
grep -qFx "      image: $build_image" .github/workflows/job.yml || fail "the tests do not run in the image that builds a release"

# Prints a job of the release workflow.
job() { awk -v heading="  $1:" '/^  [a-z]/ { is_inside = $0 == heading } is_inside' "$workflow"; }
[[ $(job tests) == *'uses: ./.github/workflows/ci.yml'* ]] || fail "a release does not run the tests"
job_names=$(sed -n '/^jobs:/,$s/^  \([a-z-]*\):$/\1/p' "$workflow")
for name in $job_names; do
  [[ $(job "$name") != *': write'* ]] || grep -qE '^    needs: .*\btests\b' <<<"$(job "$name")" ||
    fail "the job $name can publish before the tests have passed"
done

for build in 'amd64, runner: ubuntu-24.04}' 'arm64, runner: ubuntu-24.04-arm}'; do
  [ "$(grep -cF "{architecture: $build" "$workflow")" = 2 ] || fail "the package or the image is not built for {architecture: $build"
done

# Runs the step of the workflow whose name starts with $1. Scripts replace `docker` and `gh`, and log their arguments.
run_step() {
  sed -n "/^      - name: $1/,/^      - /p" "$workflow" | sed '1,/ run: |$/d; /^      - /d' >"$work/step"
  (cd "$work/release" && env PATH="$PWD:$PATH" GITHUB_REPOSITORY=Owner/Node GITHUB_REF_NAME=v1.2.3 GITHUB_SHA=0123456789 \
    GITHUB_ACTOR=actor GH_TOKEN=token "${@:2}" bash -euo pipefail "$work/step") || fail "the step '$1' of $workflow failed"
}
mkdir -p "$work/release/package" "$work/digests"
tee "$work/release/gh" >"$work/release/docker" <<'END'
#!/bin/sh
echo "$*" >>calls
[ "$2" != build ] || echo "{\"containerimage.digest\": \"sha256:$ARCHITECTURE\"}" >metadata.json
END
chmod +x "$work/release"/{docker,gh}
for architecture in amd64 arm64; do
  run_step 'Build, push' ARCHITECTURE=$architecture
  mv "$work/release/digests"/* "$work/digests" && rmdir "$work/release/digests"
done
[[ $(<"$work/release/calls") != *1.2.3* ]] || fail "an image gets its tag before every build has passed"
mv "$work/digests" "$work/release"
touch "$work/release/package"/{ankusa_1.2.3_{amd64,arm64}.deb,ankusa-1.2.3-{x86_64,aarch64}-linux.tar.gz}
run_step 'Join the images'
image=ghcr.io/owner/node
grep -qFx "buildx imagetools create --tag $image:1.2.3 $image@sha256:amd64 $image@sha256:arm64" "$work/release/calls" ||
  fail "the tag does not have both images"
[ "$(wc -l <"$work/release/package/SHA256SUMS")" = 4 ] || fail "a download has no checksum"

provide helm kubernetes-helm || exit 0

chart=deploy/helm/ankusa example=deploy/helm/example-values.yaml
render() { helm template test "$chart" "$@"; }

# Checks the configuration that Helm renders with these options, and prints the effective one without spaces.
echo a-provider-secret >"$work/GITHUB_WEBHOOK_SECRET"
"$binary" secret new | tee "$work/BACKUP_KEY" >"$work/SINK_SECRET"
configuration() {
  render "$@" --show-only templates/configmap.yaml | sed "1,/ankusa.yml: |/d; s/^    //; s|/etc/ankusa/|$work/|" >"$work/rendered.yml"
  check "$work/rendered.yml"
  ankusa print-config "$work/rendered.yml" 2>/dev/null | tr -d ' \n'
}
for values in "$chart/values.yaml" "$example"; do
  helm lint --quiet --strict "$chart" --values "$values"
  effective=$(configuration --values "$values")
done

# The example's pods must not share a name or a prefix, and must have time for their final backup.
[[ $effective == *'"node_id":"ankusa-1"'* && $effective == *'"key_prefix":"ankusa-1/"'* ]] ||
  fail "a pod does not use its name as node id and key prefix"
[[ $(helm template test "$chart" --values "$example") == *'terminationGracePeriodSeconds: 775'* ]] ||
  fail "the grace period is not 5 + 2 * 10 + 600 + 120 + 30 seconds"
! helm template test "$chart" --set config.backup.final_timeout_ms=2m >/dev/null 2>&1 ||
  fail "a shutdown period with a unit was counted as zero"
[[ $effective == *'"history":{'* ]] || fail "history is off"
[[ $(configuration --values "$example") == *'"history":{'*'"retention_days":30'* ]] || fail "the example's history is shorter than its archive"
[[ $(configuration --set config.history=null) != *'"history":{'* ]] || fail "history cannot be turned off"
pulled=$(helm template test "$chart" --set config.pull.port=1)
[[ $pulled == *'containerPort: 4005'* && $pulled == *'targetPort: pull'* && $pulled != *'port: 1'* ]] ||
  fail "the section pull does not open port 4005"
[[ $(helm template test "$chart" --set config.http.proxy_protocol=true) == *'path: /health, port: admin, scheme: HTTP}'* ]] ||
  fail "the kubelet probes a port that requires the PROXY protocol"

rules=$(render --values "$example" --show-only templates/prometheusrule.yaml | sed '1,/^spec:/d; s/^  //')
[ "$rules" = "$(<deploy/monitoring/alerts.yml)" ] || fail "the chart's rules differ: cp deploy/monitoring/alerts.yml $chart/files/"
[[ $(render) != *PrometheusRule* ]] || fail "the alert rules are not optional"
[[ $(render --set prometheusRule.enabled=true,prometheusRule.labels.release=a) == *'release: a'* ]] || fail "the rules take no labels"

# Prints the StatefulSet on one line.
pod() { render --show-only templates/statefulset.yaml "$@" | tr -s ' \n' ' '; }
[[ $(pod) == *'startupProbe: httpGet: {path: /health'*'readinessProbe: httpGet: {path: /ready'* ]] || fail "an unready pod is restarted"
[[ $(pod) == *'fsGroup: 10001'*'runAsUser: 10001'*'readOnlyRootFilesystem: true'* ]] || fail "the default security contexts are missing"
[[ $(pod --set platformAssignsUser=true) != *10001* && $(pod --set platformAssignsUser=true) == *'runAsNonRoot: true'* ]] ||
  fail "platformAssignsUser does not omit exactly the ids"
[[ $(pod --set podSecurityContext.fsGroup=0,securityContext.readOnlyRootFilesystem=false) == \
  *'fsGroup: 0'*'runAsUser: 10001'*'drop: - ALL readOnlyRootFilesystem: false'* ]] || fail "security contexts are not merged"
labelled=$(pod --set-json 'podLabels={"team": "a", "app.kubernetes.io/name": "other"}' --set priorityClassName=high)
[[ $labelled == *'team: a'*'priorityClassName: "high"'* && $labelled != *other* ]] || fail "wrong pod labels or priority class"
[[ $(pod --values "$example") == *'{"labelSelector":{"matchLabels":{"app.kubernetes.io/instance":"test"'* ]] ||
  fail "a topology spread constraint selects no pod"
[[ $(pod --set 'topologySpreadConstraints[0].labelSelector.matchLabels.a=b') == *'{"matchLabels":{"a":"b"}}'* ]] ||
  fail "the selector of a topology spread constraint is changed"
# `helm upgrade --reuse-values` renders without the values that were added since the installation.
without=(--set={peers,prometheusRule,podLabels,podSecurityContext,securityContext,platformAssignsUser,topologySpreadConstraints,priorityClassName}"=null")
[ "$(render --set existingSecret=a "${without[@]}")" = "$(render --set existingSecret=a)" ] ||
  fail "the values of an earlier chart render differently"

backups=(--set-json 'config.backup={"store": {"type": "s3", "s3": {"bucket": "backups", "region": "us-east-1"}}}')
effective=$(configuration "${backups[@]}" --set replicaCount=2)
[[ $effective == *'"key_prefix":"ankusa-1/"'* ]] || fail "pods share the prefix of backup.store"
[[ $effective == *'"dispatch","storage"]'* ]] || fail "the prefix turns the archive off"
[[ $(configuration "${backups[@]}") == *'"key_prefix":""'* ]] || fail "a single pod no longer finds its backups"
by_variables=$(render --set replicaCount=2,config.backup.enabled=true,secrets.ANKUSA_STORAGE_TYPE=s3)
[[ $by_variables == *key_prefix:* && $by_variables != *roles:* ]] || fail "pods share the prefix of a store that variables select"

# `helm template` has no cluster, so a copy of the chart takes the installed configuration from a value.
cp -r "$chart" "$work/installed"
sed -i 's/(lookup "v1" "ConfigMap" .*)/.Values.installed/' "$work/installed/templates/_helpers.tpl"
config_map() { helm template test "$1" "${backups[@]}" --set "replicaCount=$2" --show-only templates/configmap.yaml "${@:3}"; }
for before in 1 3; do
  { echo installed: && config_map "$chart" "$before" | sed '1d; s/^/  /'; } >"$work/installed.yml"
  [ "$(config_map "$work/installed" 1 --values "$work/installed.yml")" = "$(config_map "$chart" "$before")" ] ||
    fail "going from $before pods to 1 changes the configuration of the first"
done

gateway=(--set 'config.node.roles={edge,dispatch,claim_check}')
listeners=("${gateway[@]}" --set 'config.claim_check.auth.token=a-claims-token-for-a-test,config.routes.enabled=true')
configuration "${listeners[@]}" >/dev/null
[[ $(render "${listeners[@]}") == *'port: 4001, targetPort: claims'*'port: 4003, targetPort: routes'* ]] ||
  fail "the claim gateway or the routes API has no port"
configuration "${gateway[@]}" >/dev/null
[[ $(render "${gateway[@]}") != *'name: claims'* ]] || fail "a claim gateway without credentials has a port"
for open in config.claim_check.auth.allow_insecure=true secrets.ANKUSA_CLAIM_CHECK_TOKEN=; do
  [[ $(render "${gateway[@]}" --set "$open") != *'name: claims'* ]] || fail "$open exposes an open claim gateway"
done
for token in secrets.ANKUSA_CLAIM_CHECK_TOKEN=a config.claim_check.auth.mode=token; do
  [[ $(render "${gateway[@]}" --set "$token") == *'name: claims'* ]] || fail "$token leaves the claim gateway on loopback"
done

[[ $(render) != *'kind: Ingress'* ]] || fail "the Ingress is not optional"
[[ $(render --values "$example" --set config.http.prefix=/in) == *'host: "hooks.example.com"'*'path: "/in"'* ]] ||
  fail "the Ingress does not follow http.prefix"
ingress=ingress.enabled=true,ingress.host=a
[[ $(render --set "$ingress,ingress.annotations=null") == *'proxy-body-size: 60m'* ]] || fail "the Ingress has no body limit"
[[ $(render --set "$ingress" --set-json 'ingress.annotations={"nginx.ingress.kubernetes.io/proxy-body-size": "0"}') == *'proxy-body-size: "0"'* ]] ||
  fail "the body limit of the Ingress cannot be changed"
for invalid in ingress.enabled=true ingress.hots=a replicaCount=many service.type=Public tolerations.key=a podLabels.a=1 \
  "$ingress,config.http.prefix=/\${PREFIX}"; do
  ! render --set "$invalid" >/dev/null 2>&1 || fail "$invalid was accepted"
done
render --set-json 'tolerations={},env={},nodeSelector=[],affinity="",serviceMonitor.enabled="true"' >/dev/null 2>"$work/log" ||
  fail "the schema rejects values that the templates accept: $(<"$work/log")"

# Only an installation prints the notes, so a copy of the chart renders them as a manifest.
cp -r "$chart" "$work/chart"
echo 'notes: {{ include "ankusa/templates/NOTES.txt" . | toJson }}' >"$work/chart/templates/notes.yaml"
notes() { helm template test "$work/chart" --show-only templates/notes.yaml "$@"; }
printed=$(notes --values "$example")
[[ $printed == *https://hooks.example.com/webhooks/* && $printed != *WARNING* ]] || fail "the example's notes are wrong: $printed"
[[ $(notes --set replicas=3,persistence.class=fast) == *'ignores these values: persistence.class, replicas'* ]] ||
  fail "unknown values cause no warning"
[[ $(notes --set-string serviceMonitor.enabled=false) == *'which turns it on'* ]] || fail "a quoted false causes no warning"
for fixed in config.storage.key_prefix secrets.ANKUSA_STORAGE_KEY_PREFIX; do
  [[ $(notes --set "replicaCount=2,config.backup.enabled=true,$fixed=prod/") == *'the same key prefix'* ]] ||
    fail "a fixed $fixed causes no warning"
done

[[ $(configuration --values "$example") == *'"peers":true'* ]] || fail "the example's pods are not peers"
[[ $(configuration "${backups[@]}" --set peers=true,config.wal.type=dual,config.intake.type=bucket,config.backup.signing_key="$(<"$work/BACKUP_KEY")") == \
  *'"key_prefix":"ankusa-1/"'* ]] || fail "a single peer has no prefix"
[[ $(pod --values "$example" --set affinity.nodeAffinity.a=b) == *'a: b podAntiAffinity'*kubernetes.io/hostname* ]] || fail "peers share a host"
[[ $(pod --values "$example" --set affinity.podAntiAffinity.a=b) != *kubernetes.io/hostname* ]] || fail "the user's podAntiAffinity is changed"
[[ $(render --values "$example") == *'http_503 non_idempotent'* ]] || fail "the Ingress of peers retries no POST"
[[ ! $(render --set "$ingress,replicaCount=2") =~ peers|podAntiAffinity|next-upstream ]] || fail "peers are not optional"
[[ $(notes --set replicaCount=2) == *'Set peers'* && $printed != *'Set peers'* ]] || fail "the notes do not advise peers"
! render --set peers=true >/dev/null 2>&1 || fail "peers were accepted without an intake log"
[[ $(render --values "$example") == *'load-balance: ewma'* ]] || fail "the Ingress of peers can retry on the same pod"
[ "$(render --values "$example" --set peers=false,config.intake.peers=true)" = "$(render --values "$example")" ] ||
  fail "config.intake.peers differs from peers"
for wrong in storage=null backup.enabled=false "storage.key_prefix=\${POD_NAME}/hooks/"; do
  [[ $(render --values "$example" --set "config.$wrong" 2>&1) == *'): peers '* ]] || fail "peers were accepted with $wrong"
done

ephemeral=(--set 'persistence.ephemeral=true,config.intake.type=bucket,config.archive=false')
logged=("${ephemeral[@]}" "${backups[@]}")
[[ $(configuration "${logged[@]}") == *'"type":"bucket"'* && $(render "${logged[@]}") != *volumeClaimTemplates* ]] ||
  fail "a pod with a log in its bucket needs a persistent volume"
! render "${logged[@]}" --set config.wal.type=disk >/dev/null 2>&1 || fail "a pod has neither a persistent volume nor a log"
! render "${ephemeral[@]}" --set config.wal.type=dual >/dev/null 2>&1 || fail "a pod has its log on an ephemeral volume"
! render "${logged[@]}" --set 'config.node.roles={edge,storage}' >/dev/null 2>&1 || fail "a pod has its archive on an ephemeral volume"
! render "${logged[@]}" --set config.archive=true >/dev/null 2>&1 || fail "a pod has the default archive on an ephemeral volume"
! render "${logged[@]}" --set config.intake.when_down=accept >/dev/null 2>&1 || fail "a pod accepts hooks on an ephemeral volume alone"
in_directory=("${ephemeral[@]}" --set 'config.wal.type=dual,config.backup.store.type=local,config.backup.store.local.root=/mnt/a/b')
in_directory+=(--set-json 'extraVolumeMounts=[{"name": "a", "mountPath": "/mnt/a"}]')
render "${in_directory[@]}" --set-json 'extraVolumes=[{"name": "a", "nfs": {}}]' >/dev/null || fail "a log cannot be on another volume"
! render "${in_directory[@]}" --set-json 'extraVolumes=[{"name": "a", "emptyDir": {}}]' >/dev/null 2>&1 || fail "a log is in an emptyDir"

# Pods restart if their manifest changes.
# shellcheck disable=SC2016 # The node expands the references.
{
  pods() { render --show-only templates/statefulset.yaml --set-json 'config.sources.a={"sinks": [{"type": "log"}]}' "$@"; }
  secret() { echo "config.sources.a.verify={\"type\": \"github\", \"secret\": \"$1\"}"; }
  unchanged=$(pods)
  [[ $unchanged == *'args: [start, --watch]'* ]] || fail "pods do not watch their configuration"
  [ "$(pods --set 'config.sources.b.sinks[0].type=log,config.log.level=debug,config.egress.allow_http=true')" = "$unchanged" ] || fail "a new source restarts pods"
  [ "$(pods --set-json "$(secret '${file:/etc/ankusa/HOOK_KEY}')" --set secrets.HOOK_KEY=a)" = "$unchanged" ] ||
    fail "a secret file restarts pods"
  [ "$(pods --set-json "$(secret '${HOOK_KEY}')")" != "$unchanged" ] || fail "a new variable does not restart pods"
  for change in secrets.HOOK_KEY=a config.dispatch.max_inflight=100; do
    [ "$(pods --set "$change")" != "$unchanged" ] || fail "$change does not restart pods"
  done
}
echo "deploy: ok"
