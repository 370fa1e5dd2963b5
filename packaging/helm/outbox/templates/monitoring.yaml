{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "outbox.metadata" (list . "relay" .Values.serviceMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "outbox.selector" (list . "relay") | nindent 6 }}
  endpoints:
    - port: metrics
      path: /metrics
      {{- pick .Values.serviceMonitor "interval" "scrapeTimeout" "relabelings" "metricRelabelings" | toYaml | nindent 6 }}
{{- end }}

{{- if .Values.prometheusRule.enabled }}
{{- $options := .Values.prometheusRule }}
{{- /* The Prometheus Operator names the job after the Service. */}}
{{- $release := printf "job=\"%s-relay\", namespace=%q" (include "outbox.fullname" .) .Release.Namespace }}
{{- $file := .Files.Get "monitoring/prometheus-alerts.yaml" | replace "job=~\".*outbox.*\"" $release | fromYaml }}
{{- $rules := list }}
{{- $unknown := $options.disabled | default list }}
{{- range (first $file.groups).rules }}
{{- if has .alert $unknown }}
{{- $unknown = without $unknown .alert }}
{{- else }}
{{- $_ := mergeOverwrite .labels ($options.alertLabels | default dict) }}
{{- if $options.runbookUrl }}
{{- $_ := set .annotations "runbook_url" (replace "docs/operations/runbooks.md" $options.runbookUrl .annotations.runbook_url) }}
{{- end }}
{{- $rules = append $rules . }}
{{- end }}
{{- end }}
{{- if $unknown }}
{{- fail (printf "prometheusRule.disabled names an unknown alert: %s" (join ", " $unknown)) }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "outbox.metadata" (list . "relay" $options.labels) | nindent 2 }}
spec:
  groups:
    - name: outbox-relay
      rules:
        {{- toYaml $rules | nindent 8 }}
{{- end }}

{{- if .Values.grafanaDashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "outbox.metadata" (list . "grafana" .Values.grafanaDashboard.labels) | nindent 2 }}
  {{- with .Values.grafanaDashboard.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  outbox.json: |
    {{- .Files.Get "monitoring/grafana-dashboard.json" | trim | nindent 4 }}
{{- end }}
