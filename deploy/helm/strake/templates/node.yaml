{{- $plugin := printf "%s/plugins/%s" .Values.driver.kubeletDir .Values.driver.name }}
{{- $secret := include "strake.nodeSecret" . }}
{{- $managed := include "strake.managed" . }}
{{- $mounts := printf "%s-server-mounts" (include "strake.name" .) }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ include "strake.name" . }}-node
  namespace: {{ .Release.Namespace }}
  labels: {{- include "strake.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "strake.selector" (list . "node") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "strake.selector" (list . "node") | nindent 8 }}
    spec:
      serviceAccountName: {{ include "strake.name" . }}-node
      priorityClassName: system-node-critical
      securityContext:
        # SELinux keeps ordinary containers from the socket of a privileged one, and from kubelet's directories.
        seLinuxOptions: {type: spc_t, level: s0}
      hostNetwork: true # mounts belong to the node, and outlive this pod
      dnsPolicy: ClusterFirstWithHostNet
      {{- if $secret }}
      hostPID: true # processes behind mounts by fuse belong to the node, too
      {{- end }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.node.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.node.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: driver
          image: {{ include "strake.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - csi
            - --role=node
            - --endpoint=unix:///csi/csi.sock
            - --name={{ .Values.driver.name }}
            - --nfs={{ include "strake.host" . }}:{{ .Values.server.ports.nfs }}
            - --9p={{ include "strake.host" . }}:{{ .Values.server.ports.ninep }}
            - --nbd={{ include "strake.disks" . }}
            {{- if and (eq .Values.driver.fsGroupPolicy "File") (ne (.Values.driver.fsGroupChangePolicy | default "") "Always") }}
            - --apply-fs-group
            {{- end }}
            {{- if $secret }}
            - --server={{ if $managed }}$(SERVER_URL){{ else }}{{ include "strake.url" . }}{{ end }}
            - --token-file=/etc/strake/token/{{ if eq $secret $mounts }}token{{ else }}{{ .Values.server.nodeTokenSecret.key }}{{ end }}
            - --mounts={{ $plugin }}/volumes
            {{- if or $managed .Values.server.ca }}
            - --ca=/etc/strake/ca/ca.pem
            {{- end }}
            {{- if or .Values.node.alwaysFuse (and $managed (not .Values.server.clients)) }}
            - --always-fuse
            {{- end }}
            {{- end }}
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
            {{- if $managed }}
            - name: SERVER_URL # the container waits until the server has written it
              valueFrom:
                secretKeyRef: {name: {{ $mounts }}, key: url-{{ include "strake.replicas" . }}}
            {{- end }}
          securityContext:
            privileged: true # it mounts
            runAsUser: 0
          ports: [{name: healthz, containerPort: 9809}]
          livenessProbe:
            httpGet: {path: /healthz, port: healthz}
            initialDelaySeconds: 10
            periodSeconds: 30
            timeoutSeconds: 5
          resources: {{- toYaml .Values.node.resources | nindent 12 }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: kubelet, mountPath: {{ .Values.driver.kubeletDir }}, mountPropagation: Bidirectional}
            - {name: dev, mountPath: /dev}
            {{- if $secret }}
            - {name: token, mountPath: /etc/strake/token, readOnly: true}
            {{- if or $managed .Values.server.ca }}
            - {name: ca, mountPath: /etc/strake/ca, readOnly: true}
            {{- end }}
            {{- end }}
        - name: registrar
          image: {{ .Values.sidecars.registrar }}
          imagePullPolicy: {{ .Values.sidecars.pullPolicy }}
          args: [--csi-address=/csi/csi.sock, --kubelet-registration-path={{ $plugin }}/socket/csi.sock]
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: registration, mountPath: /registration}
        {{- include "strake.liveness" (list . 9809) | nindent 8 }}
      volumes:
        - name: socket
          # Not the directory above: each container would keep a copy of the mounts in it, and their processes.
          hostPath: {path: {{ $plugin }}/socket, type: DirectoryOrCreate}
        - name: registration
          hostPath: {path: {{ .Values.driver.kubeletDir }}/plugins_registry, type: DirectoryOrCreate}
        - name: kubelet
          hostPath: {path: {{ .Values.driver.kubeletDir }}, type: Directory}
        - name: dev
          hostPath: {path: /dev, type: Directory}
        {{- if $secret }}
        - name: token
          secret:
            secretName: {{ $secret }}
            {{- if eq $secret $mounts }}
            items: [{key: token, path: token}] # the driver reads it once, so the pod waits for it
            {{- end }}
        {{- if $managed }}
        - name: ca
          secret:
            secretName: {{ $mounts }}
            items: [{key: ca.pem, path: ca.pem}]
        {{- else if .Values.server.ca }}
        - name: ca
          configMap:
            name: {{ include "strake.name" . }}-ca
        {{- end }}
        {{- end }}
