{{- if .Values.server.deploy }}
{{- $name := printf "%s-server" (include "strake.name" .) }}
{{- $replicas := include "strake.replicas" . | int }}
{{- $managed := include "strake.managed" . }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if and (eq .spec.podManagementPolicy "Parallel") (eq $replicas 1) }}
{{- fail "the server is a cluster, which one pod cannot run: set server.replicas=3" }}
{{- else if and (ne .spec.podManagementPolicy "Parallel") (gt $replicas 1) }}
{{- fail (printf "to make a cluster of this server, first run `kubectl -n %s delete statefulset %s`. Its data stays, and pods wait" $.Release.Namespace $name) }}
{{- end }}
{{- end }}
{{- if not .Values.server.clients }}
{{- range .Values.storageClasses }}
{{- if has (.parameters | default dict).protocol (list "nfs" "9p") }}
{{- fail (printf "the storage class %s mounts by %s, which has no passwords: set server.clients to the networks of your nodes, such as {192.168.10.0/24}" .name .parameters.protocol) }}
{{- end }}
{{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "strake.name" . }}-server
  namespace: {{ .Release.Namespace }}
  labels: {{- include "strake.labels" . | nindent 4 }}
data:
  strake.toml: |
    {{- with .Values.server.config }}
    {{- . | nindent 4 }}
    {{- end }}
    [nfs]
    {{- if not .Values.server.clients }}
    listen = "off" # not left out: a cluster would keep its shared setting
    [ninep]
    listen = "off"
    [nbd]
    listen = "off"
    {{- else }}
    listen = "0.0.0.0:{{ .Values.server.ports.nfs }}"
    portmap = "off"
    [ninep]
    listen = "0.0.0.0:{{ .Values.server.ports.ninep }}"
    [nbd]
    listen = "0.0.0.0:{{ .Values.server.ports.nbd }}"
    [[export]]
    path = {{ printf "/%s" .Values.driver.volume | quote }}
    clients = {{ .Values.server.clients | toJson }}
    squash = "none"
    any_port = true # service proxies change source ports
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "strake.name" . }}-server
  namespace: {{ .Release.Namespace }}
  labels: {{- include "strake.labels" . | nindent 4 }}
spec:
  selector: {{- include "strake.selector" (list . "server") | nindent 4 }}
  {{- if and $managed (eq $replicas 1) }}
  publishNotReadyAddresses: true # mounts go on while a sidecar restarts
  {{- end }}
  ports:
    {{- if $managed }}
    - {name: https, port: 7420}
    {{- end }}
    {{- if .Values.server.clients }}
    - {name: nfs, port: {{ .Values.server.ports.nfs }}}
    - {name: ninep, port: {{ .Values.server.ports.ninep }}}
    - {name: nbd, port: {{ .Values.server.ports.nbd }}}
    {{- end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy # NBD has neither passwords nor a list of clients
metadata:
  name: {{ include "strake.name" . }}-server
  namespace: {{ .Release.Namespace }}
  labels: {{- include "strake.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "strake.selector" (list . "server") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    {{- if $managed }}
    - ports: [{port: 7420}{{ if gt $replicas 1 }}, {port: 7425}{{ end }}] # these ask for a token or a certificate
    {{- end }}
    {{- if .Values.server.clients }}
    - from:
        {{- range .Values.server.clients }}
        - ipBlock: {cidr: {{ . }}}
        {{- end }}
    {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "strake.name" . }}-server
  namespace: {{ .Release.Namespace }}
  labels: {{- include "strake.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "strake.name" . }}-server
  replicas: {{ $replicas }}
  {{- if gt $replicas 1 }}
  podManagementPolicy: Parallel # no pod is ready without a second one
  minReadySeconds: 10 # a voter catches up before the next one restarts
  {{- end }}
  selector:
    matchLabels: {{- include "strake.selector" (list . "server") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "strake.selector" (list . "server") | nindent 8 }}
      annotations:
        checksum/config: {{ printf "%s%v%v%s" .Values.server.config .Values.server.clients .Values.server.ports .Values.driver.volume | sha256sum }}
    spec:
      serviceAccountName: {{ include "strake.name" . }}-controller
      terminationGracePeriodSeconds: 300 # the server flushes unsaved data
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.controller.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.controller.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with include "strake.serverAffinity" . | fromYaml }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: server
          image: {{ include "strake.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- if $managed }}
          args: [serve-pod, --data=/data, --config=/etc/strake/strake.toml, --replicas={{ $replicas }}, {{ printf "--volume=%s" .Values.driver.volume | quote }}]
          {{- else }}
          args: [serve, --data=/data, --config=/etc/strake/strake.toml, --listen=127.0.0.1:7420]
          {{- end }}
          env:
            - {name: STRAKE_DATA, value: /data} # for `kubectl exec`
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
          securityContext:
            runAsUser: 0
          ports:
            - {name: nfs, containerPort: {{ .Values.server.ports.nfs }}}
            - {name: ninep, containerPort: {{ .Values.server.ports.ninep }}}
            - {name: nbd, containerPort: {{ .Values.server.ports.nbd }}}
          {{- if $managed }}
            - {name: https, containerPort: 7420}
            - {name: probes, containerPort: 9810}
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /healthz, port: probes}
            periodSeconds: 30
            timeoutSeconds: 25
            failureThreshold: 20 # a start after a crash may wait 6 minutes for a bucket drive
          {{- else }}
          readinessProbe:
            tcpSocket: {port: nfs}
          {{- end }}
          resources: {{- toYaml .Values.server.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/strake, readOnly: true}
        {{- include "strake.controller" . | nindent 8 }}
      volumes:
        - name: socket
          emptyDir: {}
        - name: config
          configMap:
            name: {{ include "strake.name" . }}-server
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.server.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.server.storage.size }}
{{- end }}
