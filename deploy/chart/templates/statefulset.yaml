{{- $name := include "weir.name" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "weir.metadata" . | nindent 2 }}
  annotations:
    weir/founded-with: {{ pick .Values "founders" "shards" | toJson | quote }}
spec:
  replicas: {{ .Values.nodes }}
  ordinals: {start: 1}
  serviceName: {{ $name }}-nodes
  # No pod is ready before a majority runs. Updates still go one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels: {{- include "weir.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "weir.selector" . | nindent 8 }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The hook's drain and pause, then up to 5 s after SIGTERM.
      terminationGracePeriodSeconds: 30
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      priorityClassName: {{ quote .Values.priorityClassName }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        {{- range $key, $action := dict "topology.kubernetes.io/zone" .Values.zones.whenUneven "kubernetes.io/hostname" "ScheduleAnyway" }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: {{ $action }}
          labelSelector:
            matchLabels: {{- include "weir.selector" $ | nindent 14 }}
        {{- end }}
      {{- if .Values.onePerMachine }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "weir.selector" . | nindent 18 }}
      {{- end }}
      containers:
        - name: weir
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - server
            - --config=/etc/weir/config/node-$(NODE_ID).toml
            {{- if .Values.insecure }}
            - --insecure
            {{- end }}
          env:
            - name: NODE_ID
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            {{- if not .Values.zones.ofNodes }}
            - name: WEIR__NODE__ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['{{ .Values.zones.podLabel }}']"}
            {{- end }}
            {{- if .Values.tls.secretName }}
            # For the node, and for `weir ctl` in its pod.
            {{- range $key, $file := dict "CA" "ca.crt" "CERT" "node-$(NODE_ID).crt" "KEY" "node-$(NODE_ID).key" }}
            - {name: WEIR__TLS__{{ $key }}, value: /etc/weir/tls/{{ $file }}}
            - {name: WEIR_{{ $key }}, value: /etc/weir/tls/{{ $file }}}
            {{- end }}
            {{- end }}
            {{- range $section, $keys := .Values.config }}
            {{- range $key, $value := $keys }}
            - name: {{ printf "WEIR__%s__%s" $section $key | upper | quote }}
              {{- /* Kubernetes would expand $(NAME), and Helm would write a million as 1e+06. */}}
              value: {{ kindIs "string" $value | ternary $value (toJson $value) | replace "$" "$$" | quote }}
            {{- end }}
            {{- end }}
            {{- range .Values.env }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: client, containerPort: 7400}
            - {name: peer, containerPort: 7401}
            - {name: admin, containerPort: 7402}
          # Ten minutes to read the log, or to reach the cluster that it joins.
          startupProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 2
            failureThreshold: 300
          # Not /readyz: a restart does not bring a quorum back.
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 10
            timeoutSeconds: 5
          # Three failures take longer than an election.
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            # The pause lets clients follow the leaders, and the service forget this pod, while it still answers. If the
            # drain is refused, the node hands over at SIGTERM.
            preStop:
              exec:
                command: [/bin/sh, -c, 'weir ctl drain "$NODE_ID"; sleep 2']
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/weir}
            - {name: config, mountPath: /etc/weir/config, readOnly: true}
            {{- if .Values.tls.secretName }}
            # The whole secret: with a subPath, renewed certificates would not arrive.
            - {name: tls, mountPath: /etc/weir/tls, readOnly: true}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        {{- with .Values.tls.secretName }}
        - name: tls
          secret: {secretName: {{ quote . }}, defaultMode: 0440}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
