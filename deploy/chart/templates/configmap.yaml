{{- define "weir.addresses" -}}
{{- $host := include "weir.host" . -}}
client = "{{ $host }}:7400"
peer = "{{ $host }}:7401"
admin = "{{ $host }}:7402"
{{- end }}

{{- $nodes := untilStep 1 (int (add1 .Values.nodes)) 1 }}
{{- $founders := untilStep 1 (int (add1 .Values.founders)) 1 -}}
# One file for each node. Settings that take a restart are in the pod template, so that scaling restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "weir.name" . }}
  {{- include "weir.metadata" . | nindent 2 }}
data:
  {{- range $index, $id := $nodes }}
  node-{{ $id }}.toml: |
    [node]
    id = {{ $id }}
    data_dir = "/var/lib/weir/data"
    {{- include "weir.addresses" (list $ $id) | nindent 4 }}
    {{- if lt $index (len $.Values.zones.ofNodes) }}
    zone = {{ index $.Values.zones.ofNodes $index | toJson }}
    {{- end }}

    [listen]
    client = "0.0.0.0:7400"
    peer = "0.0.0.0:7401"
    admin = "0.0.0.0:7402"

    [cluster]
    name = "{{ $.Release.Namespace }}/{{ include "weir.name" $ }}"
    shards = {{ $.Values.shards }}
    {{- if and (has $id $founders) (not (has (toString $id) (toStrings $.Values.rejoin))) }}
    replicas = {{ $.Values.replicasPerShard }}
    {{- range $founders }}

    [[cluster.member]]
    id = {{ . }}
    {{- include "weir.addresses" (list $ .) | nindent 4 }}
    {{- end }}
    {{- else }}
    join = [
      {{- range without $nodes $id | chunk 5 | first }}
      "{{ include "weir.host" (list $ .) }}:7401",
      {{- end }}
    ]
    {{- end }}
  {{- end }}
