{{/* What `lookup` finds of the running release. It finds nothing under `helm template`. */}}

{{/* JSON: the ids of the pods that are `ready` and `down`, and the `tlsModes` of the ready ones. */}}
{{- define "weir.livePods" -}}
{{- $ready := list }}
{{- $down := list }}
{{- $modes := list }}
{{- range $id := untilStep 1 (int (add1 .Values.nodes)) 1 }}
  {{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" (include "weir.name" $) $id) }}
  {{- $isReady := false }}
  {{- range dig "status" "conditions" list $pod }}
    {{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) }}
      {{- $isReady = true }}
    {{- end }}
  {{- end }}
  {{- if $isReady }}
    {{- $ready = append $ready $id }}
    {{- $env := dict }}
    {{- range $pod.spec.containers }}
      {{- if eq .name "weir" }}{{ range .env }}{{ $_ := set $env .name .value }}{{ end }}{{ end }}
    {{- end }}
    {{- $modes = append $modes (hasKey $env "WEIR__TLS__CERT" | ternary (get $env "WEIR__TLS__MODE" | default "require") "off") }}
  {{- else }}
    {{- $down = append $down $id }}
  {{- end }}
{{- end }}
{{- toJson (dict "ready" $ready "down" $down "tlsModes" (uniq $modes)) }}
{{- end }}

{{/* Empty unless this upgrade sets off a rolling update. */}}
{{- define "weir.restartsPods" -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "weir.name" .) }}
{{- $changes := ne (dig "metadata" "annotations" "weir/pod-template" "" $live) (include "weir.pod" . | sha256sum) }}
{{- $resumes := eq (dig "spec" "updateStrategy" "type" "" $live) "OnDelete" }}
{{- if and (or $changes $resumes) (ne (toString .Values.updateStrategy) "OnDelete") }}true{{ end }}
{{- end }}

{{/* A size in bytes, to compare ours with the API server's spelling: it writes 1024Mi as 1Gi. */}}
{{- define "weir.bytes" -}}
{{- $bytes := regexFind "^[0-9]+" . | int64 }}
{{- range until (get (dict "M" 2 "G" 3 "T" 4 "P" 5) (regexFind "[MGTP]" .) | int) }}
  {{- $bytes = mul $bytes (hasSuffix "i" $ | ternary 1024 1000) }}
{{- end }}
{{- $bytes }}
{{- end }}
