{{- $name := include "weir.name" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "weir.metadata" . | nindent 2 }}
  annotations:
    weir/founded-with: {{ pick .Values "founders" "shards" | toJson | quote }}
    weir/pod-template: {{ include "weir.pod" . | sha256sum | quote }}
spec:
  replicas: {{ .Values.nodes }}
  ordinals: {start: 1}
  serviceName: {{ $name }}-nodes
  # With OrderedReady, one pod that is down would keep all later ones from being recreated. But with Parallel, an update
  # deletes the last outdated pod even if an earlier one is down: see upgrade-checks.yaml and the pods' preStop hook.
  podManagementPolicy: Parallel
  updateStrategy:
    {{- if eq (toString .Values.updateStrategy) "OnDelete" }}
    type: OnDelete
    rollingUpdate: null
    {{- else }}
    type: RollingUpdate
    # The default, named so that Helm owns it and can remove it.
    rollingUpdate: {partition: 0}
    {{- end }}
  minReadySeconds: {{ int .Values.minReadySeconds }}
  selector:
    matchLabels: {{- include "weir.selector" . | nindent 6 }}
  template: {{- include "weir.pod" . | nindent 4 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
