{{/* The fields that all pod specs share. */}}
{{- define "outbox.pod" -}}
automountServiceAccountToken: false
# Service links would add OUTBOX_* variables, which the binary reads as settings.
enableServiceLinks: false
{{- $fields := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
{{- range $field, $value := set $fields "securityContext" .Values.podSecurityContext }}
{{- if $value }}
{{ dict $field $value | toYaml }}
{{- end }}
{{- end }}
{{- if .Values.sidecars }}
{{- if semverCompare "<1.29.0-0" .Capabilities.KubeVersion.Version }}
{{- fail "sidecars need Kubernetes 1.29 or later. Hint: run the proxy as a Deployment of its own" }}
{{- end }}
# An init container that always restarts outlives a relay's shutdown, and ends with a job.
initContainers:
  {{- range .Values.sidecars }}
  {{- $sidecar := set (deepCopy .) "restartPolicy" "Always" }}
  {{- if and $.Values.securityContext (not (hasKey . "securityContext")) }}
  {{- $_ := set $sidecar "securityContext" $.Values.securityContext }}
  {{- end }}
  {{- list $sidecar | toYaml | nindent 2 }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The fields that all containers share. Takes (list ROOT SECTION). The section's envFrom wins. */}}
{{- define "outbox.container" -}}
{{- $values := (first .).Values -}}
image: {{ include "outbox.image" (first .) | quote }}
imagePullPolicy: {{ $values.image.pullPolicy }}
{{- $envFrom := concat ($values.envFrom | default list) ((last .).envFrom | default list) }}
{{- range $field, $value := dict "securityContext" $values.securityContext "envFrom" $envFrom }}
{{- if $value }}
{{ dict $field $value | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{/* Not empty if `config` has the key or table `stores` or `discovery`. */}}
{{- define "outbox.hasManyStores" -}}
{{- regexFind "(?m)^[\\x{feff} \\t\\[\"']*(stores|discovery)[\"' \\t]*[.=\\]]" .Values.config -}}
{{- end }}

{{/* Takes (list ROOT SECTION). The section's secretName and secretKey override those of `store`. */}}
{{- define "outbox.env" -}}
{{- $values := (first .).Values -}}
{{- if not (or $values.store.secretName (include "outbox.hasManyStores" (first .))) }}
{{- fail "store.secretName is not set. Hint: create a Secret with the database URL and set its name, or add `stores` or `discovery` to config" }}
{{- else if and (last .).secretName (not $values.store.secretName) }}
{{- fail "migration.secretName and ui.secretName replace the URL of store.secretName, which is not set. Hint: use migration.envFrom and ui.envFrom for the URLs in config" }}
{{- end }}
{{- with $values.env }}
{{- toYaml . }}
{{ end -}}
- name: OUTBOX_CONFIG
  value: /etc/outbox/config/outbox.toml
{{- with (last .).secretName | default $values.store.secretName }}
- name: OUTBOX_STORE_URL
  valueFrom:
    secretKeyRef:
      name: {{ quote . }}
      key: {{ (last $).secretKey | default $values.store.secretKey | quote }}
{{- end }}
{{- if $values.prepared.enabled }}
{{- /* Only relays listen, but other commands also reject [[prepared.client]] without an address. */}}
- name: OUTBOX_PREPARED_LISTEN
  value: 0.0.0.0:9188
- name: OUTBOX_PREPARED_ALLOW_REMOTE
  value: "true"
{{- end }}
{{- if eq $values.log.format "json" }}
- name: OUTBOX_LOG_FORMAT
  value: json
{{- end }}
{{- with $values.log.filter }}
- name: OUTBOX_LOG
  value: {{ quote . }}
{{- end }}
{{- with $values.otlpEndpoint }}
- name: OTEL_EXPORTER_OTLP_ENDPOINT
  value: {{ quote . }}
{{- end }}
{{- end }}

{{- define "outbox.volumeMounts" -}}
- name: config
  mountPath: /etc/outbox/config
  readOnly: true
# Reconciliation sorts IDs in temporary files.
- name: tmp
  mountPath: /tmp
{{- with .Values.volumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Takes (list ROOT COMPONENT), where the component names the ConfigMap. */}}
{{- define "outbox.volumes" -}}
- name: config
  configMap:
    name: {{ include "outbox.fullname" (first .) }}-{{ last . }}
- name: tmp
  emptyDir: {}
{{- with (first .).Values.volumes }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Metadata of a Deployment's pods, which restart when the configuration changes. Takes (list ROOT COMPONENT). */}}
{{- define "outbox.podMetadata" -}}
{{- $values := (first .).Values -}}
labels:
  {{- include "outbox.labels" (append . $values.podLabels) | nindent 2 }}
annotations:
  {{- merge (dict "checksum/config" (sha256sum $values.config)) ($values.podAnnotations | default dict) | toYaml | nindent 2 }}
{{- end }}
