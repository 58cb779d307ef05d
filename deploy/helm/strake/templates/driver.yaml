apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ .Values.driver.name }}
  labels: {{- include "strake.labels" . | nindent 4 }}
spec:
  attachRequired: false # nodes find volumes by themselves
  podInfoOnMount: false
  fsGroupPolicy: {{ .Values.driver.fsGroupPolicy }}
  volumeLifecycleModes: [Persistent]
{{- range .Values.storageClasses }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ .name }}
  labels: {{- include "strake.labels" $ | nindent 4 }}
  {{- if .default }}
  annotations:
    storageclass.kubernetes.io/is-default-class: "true"
  {{- end }}
provisioner: {{ $.Values.driver.name }}
reclaimPolicy: {{ .reclaimPolicy | default "Delete" }}
volumeBindingMode: {{ .volumeBindingMode | default "Immediate" }}
allowVolumeExpansion: true
{{- with .mountOptions }}
mountOptions: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .parameters }}
parameters:
  {{- range $name, $value := . }}
  {{- /* YAML reads an unquoted off as false. Helm reads numbers as floats, and prints large ones with an exponent. */}}
  {{ $name }}: {{ eq (toJson $value) "false" | ternary "off" (kindIs "string" $value | ternary $value (toJson $value)) | quote }}
  {{- end }}
{{- end }}
{{- end }}
{{- if .Values.snapshots.enabled }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: {{ .Values.snapshots.className }}
  labels: {{- include "strake.labels" . | nindent 4 }}
  {{- if .Values.snapshots.default }}
  annotations:
    snapshot.storage.kubernetes.io/is-default-class: "true"
  {{- end }}
driver: {{ .Values.driver.name }}
deletionPolicy: {{ .Values.snapshots.deletionPolicy }}
{{- end }}
