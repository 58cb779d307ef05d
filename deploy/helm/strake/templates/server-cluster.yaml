{{- $replicas := include "strake.replicas" . | int }}
{{- if gt $replicas 1 }}
{{- if not .Values.server.deploy }}
{{- fail "server.replicas is for a server that the chart runs: set server.deploy=true" }}
{{- end }}
{{- $name := printf "%s-server" (include "strake.name" .) }}
{{- range until $replicas }}
---
apiVersion: v1
kind: Service # the address of one node of the Strake cluster
metadata:
  name: {{ $name }}-{{ . }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "strake.labels" $ | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep # as are the volumes, which record these addresses
spec:
  selector:
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ . }}
  publishNotReadyAddresses: true # the voters must meet to become ready
  ports:
    - {name: https, port: 7420}
    - {name: cluster, port: 7425}
{{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "strake.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "strake.selector" (list . "server") | nindent 6 }}
{{- end }}
