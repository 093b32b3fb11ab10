{{- /* The rules that values.schema.json cannot state. Renders nothing. */}}
{{- $name := include "weir.name" . }}
{{- $nodes := int .Values.nodes }}

{{- /* A pod's revision label is the name and 11 characters, and may have 63. */}}
{{- if gt (len $name) 52 }}
  {{- fail (printf "release name: %q is longer than 52 characters" $name) }}
{{- end }}
{{- if not .Values.image.repository }}
  {{- fail "image.repository: name an image built from deploy/Dockerfile" }}
{{- end }}
{{- if eq (empty .Values.tls.secretName) (not .Values.insecure) }}
  {{- fail "tls.secretName, insecure: set exactly one" }}
{{- end }}
{{- if lt $nodes (int .Values.founders) }}
  {{- fail (printf "nodes: must be at least founders (%v), is %d" .Values.founders $nodes) }}
{{- end }}
{{- if and .Values.rejoin (eq $nodes 1) }}
  {{- fail "rejoin: there is no other node to join" }}
{{- end }}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- range $key, $was := fromJson (get .metadata.annotations "weir/founded-with") }}
    {{- if ne (toString $was) (toString (get $.Values $key)) }}
      {{- fail (printf "%s: cannot be changed, the cluster was founded with %v" $key $was) }}
    {{- end }}
  {{- end }}
  {{- range $id := untilStep (int .spec.replicas) $nodes -1 }}
    {{- if not (has (toString $id) (toStrings $.Values.removed)) }}
      {{- fail (printf "nodes: first run `weir ctl member remove %d`, then list %d in `removed`" $id $id) }}
    {{- end }}
  {{- end }}
{{- end }}
