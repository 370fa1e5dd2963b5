apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "outbox.metadata" (list . "config" dict) | nindent 2 }}
data:
  {{- dict "outbox.toml" .Values.config | toYaml | nindent 2 }}
{{- if .Values.serviceAccount.create }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "outbox.serviceAccountName" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "outbox.labels" (list . "relay" dict) | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
