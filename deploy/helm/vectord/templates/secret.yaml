{{- if not .Values.secret.existing }}
{{- $key := required "secret.apiKey is required: the key that clients bring (or secret.existing)" .Values.secret.apiKey }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "vectord.secret" . }}
  labels: {{- include "vectord.labels" . | nindent 4 }}
type: Opaque
stringData:
  api-key: {{ $key | quote }}
  {{- if not .Values.cluster.certificateSecret }}
  {{- $cluster := required "secret.cluster is required: the secret that all nodes share (or secret.existing, or cluster.certificateSecret)" .Values.secret.cluster }}
  {{- if lt (len $cluster) 16 }}{{ fail "secret.cluster has less than 16 characters" }}{{ end }}
  cluster-secret: {{ $cluster | quote }}
  {{- end }}
  {{- with .Values.secret.altApiKey }}
  alt-api-key: {{ . | quote }}
  {{- end }}
  {{- with .Values.secret.modelKey }}
  embed-key: {{ . | quote }}
  {{- end }}
{{- end }}
