{{- if .Values.networkPolicy.enabled }}
{{- $policy := .Values.networkPolicy }}
{{- $components := dict "relay" (dict "metrics" $policy.metricsFrom "prepared" $policy.preparedFrom) }}
{{- if .Values.ui.enabled }}
{{- $_ := set $components "ui" (dict "http" $policy.uiFrom) }}
{{- end }}
{{- range $component, $ports := $components }}
{{- $rules := list }}
{{- range $port, $peers := $ports }}
{{- /* A rule without peers would allow every client. */}}
{{- if $peers }}
{{- $rules = append $rules (dict "from" $peers "ports" (list (dict "port" $port))) }}
{{- end }}
{{- end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "outbox.metadata" (list $ $component dict) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "outbox.selector" (list $ $component) | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    {{- toYaml $rules | nindent 4 }}
{{- end }}
{{- end }}
