{{/* Short enough for the suffixes of pods, of their revision label and of the admin Service. */}}
{{- define "ankusa.name" -}}
{{- $name := ternary .Release.Name (printf "%s-ankusa" .Release.Name) (contains "ankusa" .Release.Name) -}}
{{- $name | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "ankusa.selector" -}}
app.kubernetes.io/name: ankusa
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "ankusa.labels" -}}
{{ include "ankusa.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{- define "ankusa.secret" -}}
{{- .Values.existingSecret | default (include "ankusa.name" .) -}}
{{- end -}}

{{/* The path under which the ingest port accepts hooks, without a final slash. */}}
{{- define "ankusa.prefix" -}}
{{- dig "http" "prefix" "/webhooks" .Values.config | toString | trimSuffix "/" -}}
{{- end -}}

{{/* The names of the variables that the values set, separated by spaces. Those of an existingSecret are unknown. */}}
{{- define "ankusa.variables" -}}
{{- range $name, $value := .Values.secrets }}{{ if $value }} {{ $name }}{{ end }}{{ end -}}
{{- range .Values.env }}{{ if or .value .valueFrom }} {{ .name }}{{ end }}{{ end -}}
{{- end -}}

{{/* The configuration in the cluster. It is empty at the installation, and without access to the cluster. */}}
{{- define "ankusa.installedConfig" -}}
{{- dig "data" "ankusa.yml" "" (lookup "v1" "ConfigMap" .Release.Namespace (include "ankusa.name" .)) -}}
{{- end -}}

{{/* The effective wal.type. As in the node, a log in config.intake implies dual. */}}
{{- define "ankusa.walType" -}}
{{- $intake := .Values.config.intake | default dict -}}
{{- (.Values.config.wal).type | default (ternary "dual" "disk" (or (hasKey $intake "type") (hasKey $intake "kafka"))) -}}
{{- end -}}

{{/* "true" if the pods take backups, or nothing. As in the node, the section backup or an intake log implies them. */}}
{{- define "ankusa.hasBackups" -}}
{{- $isImplied := or (kindIs "map" .Values.config.backup) (eq (include "ankusa.walType" .) "dual") -}}
{{- $hasVariable := include "ankusa.variables" . | splitList " " | has "ANKUSA_BACKUP_ENABLED" -}}
{{- if or $hasVariable (dig "enabled" $isImplied (.Values.config.backup | default dict)) }}true{{ end -}}
{{- end -}}

{{/* Where pods could back up to one store without a `storage` section: "variables", "backup", or nothing. */}}
{{- define "ankusa.sharedBackups" -}}
{{- $variables := include "ankusa.variables" . | splitList " " -}}
{{- $backup := .Values.config.backup | default dict -}}
{{- if and (not .Values.config.storage) (include "ankusa.hasBackups" .) -}}
{{- if has "ANKUSA_STORAGE_TYPE" $variables }}variables{{ else if or $backup.store $backup.secondary }}backup{{ end -}}
{{- end -}}
{{- end -}}

{{/* The ports that the configuration turns on, other than ingest and admin, as a mapping from name to number. */}}
{{- define "ankusa.ports" -}}
{{- $config := include "ankusa.config" . | fromYaml -}}
{{- $ports := dict -}}
{{- if kindIs "map" $config.pull }}{{ $_ := set $ports "pull" 4005 }}{{ end -}}
{{- range $name, $default := dict "claims" 4001 "routes" 4003 -}}
{{- $listener := ternary $config.claim_check ($config.routes).admin (eq $name "claims") | default dict -}}
{{- if has $listener.ip (list "0.0.0.0" "::") }}{{ $_ := set $ports $name (int $listener.port | default $default) }}{{ end -}}
{{- end -}}
{{- toYaml $ports -}}
{{- end -}}

{{/* "true" if the pods are peers, or nothing. config.intake.peers overrides `peers`. */}}
{{- define "ankusa.peers" -}}
{{- if eq (toString (dig "peers" .Values.peers (.Values.config.intake | default dict))) "true" }}true{{ end -}}
{{- end -}}

{{/* Rejects values with which peers could not work. */}}
{{- define "ankusa.checkPeers" -}}
{{- $backup := .Values.config.backup | default dict -}}
{{- $variables := include "ankusa.variables" . | splitList " " -}}
{{- if or (has (include "ankusa.walType" .) (list "disk" "none")) (not (include "ankusa.hasBackups" .)) (not $backup.signing_key) -}}
{{- fail "peers needs the intake log and signed backups: set config.intake.type and config.backup.signing_key, and turn neither off" -}}
{{- end -}}
{{- if not (or (omit (.Values.config.storage | default dict) "key_prefix") $backup.store (has "ANKUSA_STORAGE_TYPE" $variables)) -}}
{{- fail "peers needs a bucket that the pods share: set config.storage" -}}
{{- end -}}
{{- if regexMatch "POD_NAME.*/[^/]" (toString (.Values.config.storage).key_prefix) -}}
{{- fail "peers find each other only if ${POD_NAME} is in the last part of config.storage.key_prefix, as in hooks/${POD_NAME}/" -}}
{{- end -}}
{{- end -}}

{{/* The user's configuration over the per-pod defaults, and under the keys that the manifests depend on. */}}
{{- define "ankusa.config" -}}
{{- $config := dict "intake" (dict "node_id" "${POD_NAME}") -}}
{{- if include "ankusa.peers" . -}}
{{- include "ankusa.checkPeers" . -}}
{{- $_ := set $config.intake "peers" true -}}
{{- end -}}
{{- /* A single pod without a `storage` section must still find its backups: at the empty prefix, unless it has had its own. */ -}}
{{- $installed := (include "ankusa.installedConfig" . | fromYaml).storage | default dict -}}
{{- $hasPrefix := or (not (empty (include "ankusa.peers" .))) (gt (int .Values.replicaCount) 1) (eq (toString $installed.key_prefix) "${POD_NAME}/") -}}
{{- $shared := ternary (include "ankusa.sharedBackups" .) "" $hasPrefix -}}
{{- if or .Values.config.storage $shared -}}
{{- $_ := set $config "storage" (dict "key_prefix" "${POD_NAME}/") -}}
{{- end -}}
{{- /* Helm removes the key for `history: null`, and the node's default would then turn history on. */ -}}
{{- if not (hasKey .Values.config "history") }}{{ $_ := set $config "history" false }}{{ end -}}
{{- /* The gateway leaves loopback only if it cannot start without credentials. */ -}}
{{- $auth := (.Values.config.claim_check).auth | default dict -}}
{{- $hasToken := or $auth.token $auth.tokens (include "ankusa.variables" . | splitList " " | has "ANKUSA_CLAIM_CHECK_TOKEN") -}}
{{- $isProtected := and (or $hasToken (has $auth.mode (list "token" "mtls"))) (not $auth.allow_insecure) -}}
{{- if and (contains "claim_check" (toString (.Values.config.node).roles)) $isProtected -}}
{{- $_ := set $config "claim_check" (dict "ip" "0.0.0.0") -}}
{{- end -}}
{{- if (.Values.config.routes).enabled -}}
{{- $_ := set $config "routes" (dict "admin" (dict "ip" "0.0.0.0")) -}}
{{- end -}}
{{- $tokens := list
  (dict "name" "admin" "token" "${ANKUSA_ADMIN_TOKEN}" "scopes" (list "*"))
  (dict "name" "metrics" "token" "${ANKUSA_METRICS_TOKEN}" "scopes" (list "metrics:read")) -}}
{{- $fixed := dict
  "node" (dict "data_dir" "/var/lib/ankusa")
  "http" (dict "ip" "0.0.0.0" "port" 4000)
  "admin" (dict "enabled" true "ip" "0.0.0.0" "port" 4002 "tokens" (concat $tokens (dig "admin" "tokens" list .Values.config))) -}}
{{- if kindIs "map" .Values.config.pull -}}
{{- $_ := set $fixed "pull" (dict "ip" "0.0.0.0" "port" 4005) -}}
{{- end -}}
{{- mustMergeOverwrite $config (deepCopy .Values.config) $fixed | toYaml -}}
{{- end -}}

{{/* Everything that only a restart applies: the keys that a reload does not change, and the environment. */}}
{{- define "ankusa.restartInputs" -}}
{{- $text := include "ankusa.config" . -}}
{{- $config := omit (fromYaml $text) "sources" "rate_limits" "egress" -}}
{{- $retention := list "retention_days" -}}
{{- if kindIs "map" (dig "queue" "dlq" nil $config) }}{{ $_ := unset $config.queue.dlq "retention_days" }}{{ end -}}
{{- range $section, $keys := dict "log" (list "level") "admin" (list "tokens" "allowed_hosts") "claim_check" (list "auth") "pull" (list "tokens")
  "dispatch" (list "retry") "archive" $retention "audit" $retention "quarantine" $retention
  "history" (list "retention_days" "max_bytes") "storage" (list "catalogue_retention_days") "backup" (list "keep" "keep_days") -}}
{{- if kindIs "map" (get $config $section) }}{{ range $keys }}{{ $_ := unset (get $config $section) . }}{{ end }}{{ end -}}
{{- end -}}
{{- /* A running pod lacks a variable that was added to an existing Secret. */ -}}
{{- $variables := regexFindAll `\$\{\w+(\}|:-)` $text -1 | uniq | sortAlpha -}}
{{- $inputs := list $config $variables | toJson -}}
{{- $inputs -}}
{{- range $name, $value := .Values.secrets -}}
{{- $isReloaded := and (contains (printf "${file:/etc/ankusa/%s}" $name) $text) (not (contains $name $inputs)) -}}
{{- if not $isReloaded }}{{ list $name $value | toJson }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* Without a persistent volume, every copy of a hook that outlives the pod must be elsewhere. */}}
{{- define "ankusa.checkEphemeral" -}}
{{- if .Values.persistence.ephemeral -}}
{{- if ne (include "ankusa.walType" .) "dual" -}}
{{- fail "persistence.ephemeral would lose hooks without the intake log: set config.intake.type to bucket, and remove any other config.wal.type than dual" -}}
{{- end -}}
{{- if ne (toString (default "reject" (.Values.config.intake).when_down)) "reject" -}}
{{- fail "persistence.ephemeral would lose the hooks that are accepted while the intake log is down: set config.intake.when_down to reject" -}}
{{- end -}}
{{- $ephemeral := list -}}
{{- range .Values.extraVolumes }}{{ if or (hasKey . "emptyDir") (hasKey . "ephemeral") }}{{ $ephemeral = append $ephemeral .name }}{{ end }}{{ end -}}
{{- $stores := list ((.Values.config.backup).store | default .Values.config.storage | default dict) -}}
{{- $roles := (.Values.config.node).roles -}}
{{- if or (contains "storage" (toString $roles)) (and (not $roles) (ne (toString .Values.config.archive) "false")) -}}
{{- $stores = append $stores (.Values.config.storage | default dict) -}}
{{- end -}}
{{- range $store := $stores -}}
{{- if eq ($store.type | default "local") "local" -}}
{{- $root := toString ($store.local).root -}}
{{- $mount := dict "mountPath" "" -}}
{{- range $.Values.extraVolumeMounts -}}
{{- if and (hasPrefix (printf "%s/" (trimSuffix "/" .mountPath)) (printf "%s/" $root)) (gt (len .mountPath) (len $mount.mountPath)) }}{{ $mount = . }}{{ end -}}
{{- end -}}
{{- if or (not $mount.name) (has $mount.name $ephemeral) -}}
{{- fail "persistence.ephemeral would lose the backups or the archive with the pod: set config.storage.type to a bucket's, or put local.root on a persistent volume in extraVolumeMounts. If only the backups have a store, set config.archive to false" -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Unless attempt_timeout_ms is set, a delivery can last for the maximum of a sink's timeout_ms. */}}
{{- define "ankusa.gracePeriod" -}}
{{- $periods := list
  (dig "shutdown" "lame_duck_ms" 0 .Values.config)
  (dig "shutdown" "drain_ms" 10000 .Values.config)
  (dig "shutdown" "drain_ms" 10000 .Values.config)
  (dig "dispatch" "attempt_timeout_ms" 600000 .Values.config)
  (dig "backup" "final_timeout_ms" 20000 .Values.config) -}}
{{- $total := 30000 -}}
{{- range $periods -}}
{{- if kindIs "string" . -}}
{{- fail (printf "set terminationGracePeriodSeconds, or give the shutdown period %q as a number of milliseconds" .) -}}
{{- end -}}
{{- $total = add $total . -}}
{{- end -}}
{{- div $total 1000 -}}
{{- end -}}
