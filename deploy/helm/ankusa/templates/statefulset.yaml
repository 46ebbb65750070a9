{{- /* The kubelet sends no PROXY protocol header, and its address may be among the trusted proxies. */}}
{{- $probed := ternary "ingest" "admin" (empty (dig "http" "proxy_protocol" false .Values.config)) }}
{{- $scheme := ternary "HTTP" "HTTPS" (empty (dig (ternary "http" "admin" (eq $probed "ingest")) "tls" dict .Values.config)) }}
{{- /* These defaults are not in values.yaml: `helm upgrade --reuse-values` would lose them, and a parent chart cannot always remove one. */}}
{{- $pod := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- if not .Values.platformAssignsUser }}{{ $pod = merge $pod (dict "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001) }}{{ end }}
{{- $container := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
{{- include "ankusa.checkEphemeral" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "ankusa.name" . }}
  labels: {{- include "ankusa.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicaCount }}
  serviceName: {{ include "ankusa.name" . }}-admin
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "ankusa.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "ankusa.labels" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations:
        checksum/config: {{ include "ankusa.restartInputs" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ include "ankusa.name" . }}
      enableServiceLinks: false
      {{- if .Values.terminationGracePeriodSeconds }}
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      {{- else }}
      terminationGracePeriodSeconds: {{ include "ankusa.gracePeriod" . }}
      {{- end }}
      imagePullSecrets: {{- toYaml .Values.imagePullSecrets | nindent 8 }}
      securityContext: {{- mergeOverwrite $pod (.Values.podSecurityContext | default dict) | toYaml | nindent 8 }}
      containers:
        - name: ankusa
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion | toString) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [start, --watch]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            {{- with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          envFrom:
            - secretRef: {name: {{ include "ankusa.secret" . | quote }}}
          ports:
            - {name: ingest, containerPort: 4000}
            - {name: admin, containerPort: 4002}
            {{- range $name, $port := include "ankusa.ports" . | fromYaml }}
            - {name: {{ $name }}, containerPort: {{ $port }}}
            {{- end }}
          {{- /* Not /ready: a restart would interrupt a restore, and repairs no full disk. */}}
          startupProbe:
            httpGet: {path: /health, port: {{ $probed }}, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: {{ div .Values.startupSeconds 2 | max 1 }}
          readinessProbe:
            httpGet: {path: /ready, port: {{ $probed }}, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          livenessProbe:
            httpGet: {path: /health, port: {{ $probed }}, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- mergeOverwrite $container (.Values.securityContext | default dict) | toYaml | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ankusa}
            - {name: config, mountPath: /etc/ankusa, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        # One volume, so that a change of either replaces ankusa.yml, which the node watches.
        - name: config
          projected:
            defaultMode: 288  # 0440
            sources:
              - secret: {name: {{ include "ankusa.secret" . | quote }}}
              - configMap: {name: {{ include "ankusa.name" . }}}
        - name: tmp
          emptyDir: {}
        {{- if .Values.persistence.ephemeral }}
        - name: data
          emptyDir: {}
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml .Values.tolerations | nindent 8 }}
      {{- $affinity := .Values.affinity }}
      {{- if and (include "ankusa.peers" .) (not (hasKey ($affinity | default dict) "podAntiAffinity")) }}
      {{- /* Only a preference, so that a cluster with fewer hosts than pods still runs every pod. */}}
      {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "ankusa.selector" . | fromYaml)) }}
      {{- $apart := dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $term)) }}
      {{- $affinity = merge (dict "podAntiAffinity" $apart) ($affinity | default dict) }}
      {{- end }}
      affinity: {{- toYaml $affinity | nindent 8 }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range . }}
        {{- /* A constraint without a selector would match no pod. */}}
        {{- $selector := .labelSelector | default (dict "matchLabels" (include "ankusa.selector" $ | fromYaml)) }}
        - {{ set (deepCopy .) "labelSelector" $selector | toJson }}
        {{- end }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
  {{- if not .Values.persistence.ephemeral }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.persistence.size | quote }}}
  {{- end }}
