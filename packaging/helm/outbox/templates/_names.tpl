{{/* Leaves room for the longest suffix within the 63 characters of a Service or Job name. */}}
{{- define "outbox.fullname" -}}
{{- $name := ternary .Release.Name (printf "%s-outbox" .Release.Name) (contains "outbox" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 53 | trimSuffix "-" -}}
{{- end }}

{{/* Takes (list ROOT COMPONENT). */}}
{{- define "outbox.selector" -}}
app.kubernetes.io/name: outbox
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Takes (list ROOT COMPONENT EXTRA_LABELS). The selector's labels cannot be overridden. */}}
{{- define "outbox.labels" -}}
{{- $root := first . -}}
{{- $selector := include "outbox.selector" (initial .) | fromYaml -}}
{{- $standard := dict
  "app.kubernetes.io/version" $root.Chart.AppVersion
  "app.kubernetes.io/managed-by" $root.Release.Service
  "helm.sh/chart" (printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_") -}}
{{- merge $selector (last . | default dict) ($root.Values.commonLabels | default dict) $standard | toYaml -}}
{{- end }}

{{/* Name, namespace and labels of an object. Takes (list ROOT COMPONENT EXTRA_LABELS). */}}
{{- define "outbox.metadata" -}}
name: {{ include "outbox.fullname" (first .) }}-{{ index . 1 }}
namespace: {{ (first .).Release.Namespace | quote }}
labels:
  {{- include "outbox.labels" . | nindent 2 }}
{{- end }}

{{- define "outbox.serviceAccountName" -}}
{{- $default := ternary (include "outbox.fullname" .) "default" .Values.serviceAccount.create -}}
{{- .Values.serviceAccount.name | default $default | quote -}}
{{- end }}

{{- define "outbox.image" -}}
{{- $image := .Values.image -}}
{{- $repository := required "image.repository is not set. Hint: build the Dockerfile, push the image to your registry, and set its name" $image.repository -}}
{{- if $image.digest -}}
{{ $repository }}@{{ $image.digest }}
{{- else -}}
{{ $repository }}:{{ $image.tag | default .Chart.AppVersion }}
{{- end -}}
{{- end }}
