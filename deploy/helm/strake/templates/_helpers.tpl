{{- define "strake.name" -}}
{{- .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{- define "strake.labels" -}}
app.kubernetes.io/name: strake
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end -}}

{{/* Labels by which a workload finds its pods: (list $ "component") */}}
{{- define "strake.selector" -}}
app.kubernetes.io/name: strake
app.kubernetes.io/instance: {{ (index . 0).Release.Name }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end -}}

{{- define "strake.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}

{{/* URL of the server */}}
{{- define "strake.url" -}}
{{- required "set server.url to the URL of your Strake server, such as https://nas.example.org:7420, or server.deploy=true to run one here" .Values.server.url -}}
{{- end -}}

{{/* Host by which nodes reach the server */}}
{{- define "strake.host" -}}
{{- if .Values.server.host -}}
{{- .Values.server.host -}}
{{- else if .Values.server.deploy -}}
{{ include "strake.name" . }}-server.{{ .Release.Namespace }}.svc
{{- else -}}
{{- include "strake.hostOf" (include "strake.url" . | splitList "," | first) -}}
{{- end -}}
{{- end -}}

{{/* Host of a URL */}}
{{- define "strake.hostOf" -}}
{{- regexReplaceAll ":[0-9]+$" (urlParse (trim .)).host "" -}}
{{- end -}}

{{/* Servers of disks: all nodes of a cluster, as any may die */}}
{{- define "strake.disks" -}}
{{- $port := .Values.server.ports.nbd -}}
{{- if or .Values.server.host .Values.server.deploy -}}
{{ include "strake.host" . }}:{{ $port }}
{{- else -}}
{{- $all := list -}}
{{- range splitList "," (include "strake.url" .) }}{{ $all = append $all (printf "%s:%v" (include "strake.hostOf" .) $port) }}{{ end -}}
{{- join "," $all -}}
{{- end -}}
{{- end -}}

{{/* Secret with the token of the controller */}}
{{- define "strake.secret" -}}
{{- if .Values.server.tokenSecret.name -}}
{{- .Values.server.tokenSecret.name -}}
{{- else if .Values.server.token -}}
{{- include "strake.name" . }}-token
{{- else -}}
{{- fail "set server.tokenSecret.name to a Secret that holds a token of the server, or server.token to the token: `strake token create kubernetes --role admin` makes one" -}}
{{- end -}}
{{- end -}}

{{/* Number of pods of the server. Values that `helm upgrade --reuse-values` keeps may not have it. */}}
{{- define "strake.replicas" -}}
{{- .Values.server.replicas | default 1 -}}
{{- end -}}

{{/*
Not empty if the server runs here and gives the nodes a token. That turns HTTPS on for all its doors, so a single
server with clients by address does not do it if its configuration sets such doors up.
*/}}
{{- define "strake.managed" -}}
{{- $own := regexMatch `(?m)^\s*\[?\s*(tls|rest|s3|webdav)\s*[].=]` .Values.server.config -}}
{{- if and .Values.server.deploy (not (and $own .Values.server.clients (eq (include "strake.replicas" .) "1"))) }}yes{{ end -}}
{{- end -}}

{{/* Secret with the token of the nodes; empty: they have none, and mount by the kernel */}}
{{- define "strake.nodeSecret" -}}
{{- if .Values.server.deploy -}}
{{- if include "strake.managed" . }}{{ .Values.server.nodeTokenSecret.name | default (printf "%s-server-mounts" (include "strake.name" .)) }}{{ end -}}
{{- else if .Values.server.nodeTokenSecret.name -}}
{{- .Values.server.nodeTokenSecret.name -}}
{{- else if .Values.server.nodeToken -}}
{{- include "strake.name" . }}-node-token
{{- else if contains "," .Values.server.url -}}
{{- fail "server.url names several servers: to follow the leader of a cluster, nodes need a token. Set server.nodeTokenSecret.name or server.nodeToken: `strake token create nodes --role write` makes one" -}}
{{- else if .Values.node.alwaysFuse -}}
{{- fail "node.alwaysFuse needs a token for the nodes: set server.nodeTokenSecret.name or server.nodeToken" -}}
{{- end -}}
{{- end -}}

{{/* What answers whether the driver lives: (list $ port) */}}
{{- define "strake.liveness" -}}
- name: liveness
  image: {{ (index . 0).Values.sidecars.liveness }}
  imagePullPolicy: {{ (index . 0).Values.sidecars.pullPolicy }}
  args: [--csi-address=/csi/csi.sock, --http-endpoint=:{{ index . 1 }}]
  volumeMounts: [{name: socket, mountPath: /csi}]
{{- end -}}

{{/* The containers that make volumes. They stand beside the server where that runs here, and use its socket. */}}
{{- define "strake.controller" -}}
- name: driver
  image: {{ include "strake.image" . }}
  imagePullPolicy: {{ .Values.image.pullPolicy }}
  args:
    - csi
    - --role=controller
    - --endpoint=unix:///csi/csi.sock
    - --name={{ .Values.driver.name }}
    - --volume={{ .Values.driver.volume }}
    - --protocol={{ if include "strake.nodeSecret" . }}fuse{{ else }}nfs{{ end }}
    {{- if .Values.server.deploy }}
    - --data=/data
    {{- else }}
    - --server={{ include "strake.url" . }}
    - --token-file=/etc/strake/token/{{ .Values.server.tokenSecret.key }}
    {{- if .Values.server.ca }}
    - --ca=/etc/strake/ca/ca.pem
    {{- end }}
    {{- end }}
  {{- if .Values.server.deploy }}
  securityContext:
    runAsUser: 0 # root owns the socket
  {{- end }}
  ports: [{name: healthz, containerPort: 9808}]
  livenessProbe:
    httpGet: {path: /healthz, port: healthz}
    initialDelaySeconds: 10
    periodSeconds: 30
    timeoutSeconds: 5
  resources: {{- toYaml .Values.controller.resources | nindent 4 }}
  volumeMounts:
    - {name: socket, mountPath: /csi}
    {{- if .Values.server.deploy }}
    - {name: data, mountPath: /data}
    {{- else }}
    - {name: token, mountPath: /etc/strake/token, readOnly: true}
    {{- if .Values.server.ca }}
    - {name: ca, mountPath: /etc/strake/ca, readOnly: true}
    {{- end }}
    {{- end }}
- name: provisioner
  image: {{ .Values.sidecars.provisioner }}
  imagePullPolicy: {{ .Values.sidecars.pullPolicy }}
  args: [--csi-address=/csi/csi.sock, --leader-election, --extra-create-metadata, --timeout=60s]
  volumeMounts: [{name: socket, mountPath: /csi}]
- name: resizer
  image: {{ .Values.sidecars.resizer }}
  imagePullPolicy: {{ .Values.sidecars.pullPolicy }}
  args: [--csi-address=/csi/csi.sock, --leader-election, --timeout=60s]
  volumeMounts: [{name: socket, mountPath: /csi}]
{{- if .Values.snapshots.enabled }}
- name: snapshotter
  image: {{ .Values.sidecars.snapshotter }}
  imagePullPolicy: {{ .Values.sidecars.pullPolicy }}
  args: [--csi-address=/csi/csi.sock, --leader-election, --timeout=60s]
  volumeMounts: [{name: socket, mountPath: /csi}]
{{- end }}
{{ include "strake.liveness" (list . 9808) }}
{{- end -}}

{{/* controller.affinity, with the rule that keeps the pods of a cluster apart */}}
{{- define "strake.serverAffinity" -}}
{{- $affinity := deepCopy .Values.controller.affinity -}}
{{- if ne (include "strake.replicas" .) "1" -}}
{{- $labels := include "strake.selector" (list . "server") | fromYaml -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $labels) -}}
{{- $how := .Values.server.antiAffinity | default "required" -}}
{{- if eq $how "preferred" }}{{ $term = dict "weight" 100 "podAffinityTerm" $term }}{{ end -}}
{{- $key := printf "%sDuringSchedulingIgnoredDuringExecution" $how -}}
{{- $anti := $affinity.podAntiAffinity | default dict -}}
{{- $_ := set $affinity "podAntiAffinity" (set $anti $key (append (get $anti $key | default list) $term)) -}}
{{- end -}}
{{- toYaml $affinity -}}
{{- end -}}
