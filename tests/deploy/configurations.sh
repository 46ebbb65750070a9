#!/usr/bin/env bash
# Lints and renders the Helm chart, and passes every configuration under deploy/ through `check-config`.
#
#   tests/deploy/configurations.sh BINARY
#
# Debian has no Helm package. If `helm` is not on the PATH, it is installed from conda-forge with micromamba. Without
# either, the chart's checks are skipped with a message.
set -euo pipefail
binary=$(realpath "$1")
cd "$(dirname "$0")/../.."

fail() { echo "deploy: $*" >&2; exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Runs a command of the binary on a configuration, with the variables that the deployments provide.
ankusa() {
  env -i POD_NAME=ankusa-1 ANKUSA_DATA_DIR=/var/lib/ankusa S3_SECRET_KEY=not-a-real-key \
    ANKUSA_ADMIN_TOKEN=an-admin-token-for-a-test ANKUSA_METRICS_TOKEN=a-metrics-token-for-a-test \
    GITHUB_WEBHOOK_SECRET=a-provider-secret SINK_SECRET="$("$binary" secret new)" "$binary" "$1" --config "$2"
}

check() { ankusa check-config "$1" >"$work/log" 2>&1 || fail "$1: $(<"$work/log")"; }
check deploy/systemd/ankusa.yml
check deploy/compose/ankusa.yml

tools=${ANKUSA_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ankusa}/helm
PATH=$PATH:$tools/bin
if ! command -v helm >/dev/null; then
  command -v micromamba >/dev/null || { echo "deploy: SKIPPED the Helm chart: needs helm or micromamba"; exit; }
  micromamba create --quiet --yes --prefix "$tools" --channel conda-forge kubernetes-helm
fi

chart=deploy/helm/ankusa example=deploy/helm/example-values.yaml
render() { helm template test "$chart" "$@"; }

# Checks the configuration that Helm renders with these options, and prints the effective one without spaces.
echo a-provider-secret >"$work/GITHUB_WEBHOOK_SECRET"
"$binary" secret new >"$work/SINK_SECRET"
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
[[ $(helm template test "$chart" --values "$example") == *'terminationGracePeriodSeconds: 205'* ]] ||
  fail "the grace period is not 5 + 2 * 10 + 30 + 120 + 30 seconds"
! helm template test "$chart" --set config.backup.final_timeout_ms=2m >/dev/null 2>&1 ||
  fail "a shutdown period with a unit was counted as zero"
[[ $effective == *'"history":{'* ]] || fail "history is off"
[[ $(helm template test "$chart" --set config.history=null) != *history:* ]] || fail "history cannot be turned off"
pulled=$(helm template test "$chart" --set config.pull.port=1)
[[ $pulled == *'containerPort: 4005'* && $pulled == *'targetPort: pull'* && $pulled != *'port: 1'* ]] ||
  fail "the section pull does not open port 4005"
[[ $(helm template test "$chart" --set config.http.proxy_protocol=true) == *'path: /health, port: admin, scheme: HTTP}'* ]] ||
  fail "the kubelet probes a port that requires the PROXY protocol"

backups=(--set-json 'config.backup={"enabled": true, "store": {"type": "s3", "s3": {"bucket": "backups", "region": "us-east-1"}}}')
effective=$(configuration "${backups[@]}" --set replicaCount=2)
[[ $effective == *'"key_prefix":"ankusa-1/"'* ]] || fail "pods share the prefix of backup.store"
[[ $effective == *'"roles":["edge","dispatch"]'* ]] || fail "the prefix turns the archive on"
[[ $(configuration "${backups[@]}" --set replicaCount=2 --set config.archive.retention_days=7) == *'"dispatch","storage"]'* ]] ||
  fail "the prefix turns the archive off"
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
[[ $(render --set "$ingress,ingress.annotations=null") == *'proxy-body-size: 25m'* ]] || fail "the Ingress has no body limit"
[[ $(render --set "$ingress" --set-json 'ingress.annotations={"nginx.ingress.kubernetes.io/proxy-body-size": "0"}') != *25m* ]] ||
  fail "the body limit of the Ingress cannot be changed"
for invalid in ingress.enabled=true ingress.hots=a replicaCount=many service.type=Public tolerations.key=a \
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

ephemeral=(--set 'persistence.ephemeral=true,config.intake.type=bucket,config.backup.enabled=true')
logged=("${ephemeral[@]}" "${backups[@]}" --set config.wal.type=dual)
[[ $(configuration "${logged[@]}") == *'"type":"bucket"'* && $(render "${logged[@]}") != *volumeClaimTemplates* ]] ||
  fail "a pod with a log in its bucket needs a persistent volume"
! render "${ephemeral[@]}" "${backups[@]}" >/dev/null 2>&1 || fail "a pod has neither a persistent volume nor a log"
! render "${ephemeral[@]}" --set config.wal.type=dual >/dev/null 2>&1 || fail "a pod has its log on an ephemeral volume"
! render "${logged[@]}" --set 'config.node.roles={edge,storage}' >/dev/null 2>&1 || fail "a pod has its archive on an ephemeral volume"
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
  [ "$(pods --set 'config.sources.b.sinks[0].type=log,config.log.level=debug')" = "$unchanged" ] || fail "a new source restarts pods"
  [ "$(pods --set-json "$(secret '${file:/etc/ankusa/HOOK_KEY}')" --set secrets.HOOK_KEY=a)" = "$unchanged" ] ||
    fail "a secret file restarts pods"
  [ "$(pods --set-json "$(secret '${HOOK_KEY}')")" != "$unchanged" ] || fail "a new variable does not restart pods"
  for change in secrets.HOOK_KEY=a config.egress.allow_http=true; do
    [ "$(pods --set "$change")" != "$unchanged" ] || fail "$change does not restart pods"
  done
}
echo "deploy: ok"
