{{- define "weir.name" -}}
{{ .Release.Name }}{{ if not (contains "weir" .Release.Name) }}-weir{{ end }}
{{- end }}

{{/* The DNS name of a node. Takes the root context and the node's id. */}}
{{- define "weir.host" -}}
{{- $root := first . }}
{{- $name := include "weir.name" $root -}}
{{ $name }}-{{ last . }}.{{ $name }}-nodes.{{ $root.Release.Namespace }}.svc.{{ $root.Values.clusterDomain }}
{{- end }}

{{- define "weir.selector" -}}
app.kubernetes.io/name: weir
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Ends with the labels, so that more can follow. */}}
{{- define "weir.metadata" -}}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "weir.selector" . | nindent 2 }}
  app.kubernetes.io/managed-by: {{ .Release.Service }}
  helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}
