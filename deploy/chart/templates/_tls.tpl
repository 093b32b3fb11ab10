{{/* Empty unless the nodes have certificates. */}}
{{- define "weir.tls" -}}
{{ if or .Values.tls.secretName .Values.tls.secretPrefix .Values.tls.issuerRef }}true{{ end }}
{{- end }}

{{/* The nodes' `tls.mode`, or "off". */}}
{{- define "weir.tlsMode" -}}
{{- $mode := get (include "weir.overrides" . | fromJson) "WEIR__TLS__MODE" | default "require" }}
{{- if include "weir.tls" . }}{{ $mode }}{{ else }}off{{ end }}
{{- end }}

{{/* The secret of one node. Takes the root context and the node's id. */}}
{{- define "weir.nodeSecret" -}}
{{- $root := first . -}}
{{ $root.Values.tls.secretPrefix | default (print (include "weir.name" $root) "-tls") }}-{{ last . }}
{{- end }}

{{/* The source of /etc/weir/tls. Pods share one template, so each mounts the files of all nodes. */}}
{{- define "weir.tlsVolume" -}}
{{- $tls := .Values.tls }}
{{- if and $tls.secretName (not $tls.caConfigMap) -}}
secret: {secretName: {{ quote $tls.secretName }}, defaultMode: 0440}
{{- else -}}
projected:
  defaultMode: 0440
  sources:
    {{- with $tls.caConfigMap }}
    - configMap: {name: {{ quote . }}, items: [{key: ca.crt, path: trusted.crt}]}
    {{- end }}
    {{- if $tls.secretName }}
    - secret: {name: {{ quote $tls.secretName }}}
    {{- else }}
    {{- /* In steps of eight, so that scaling seldom restarts pods. Not all 64: the kubelet watches each. */}}
    {{- range $id := untilStep 1 (div (add .Values.nodes 7) 8 | mul 8 | add1 | int) 1 }}
    - secret:
        name: {{ include "weir.nodeSecret" (list $ $id) | quote }}
        # One node's missing secret must not keep the others from starting.
        optional: true
        items:
          - {key: tls.crt, path: node-{{ $id }}.crt}
          - {key: tls.key, path: node-{{ $id }}.key}
          {{- if not $tls.caConfigMap }}
          - {key: ca.crt, path: ca-{{ $id }}.crt}
          {{- end }}
    {{- end }}
    {{- end }}
{{- end }}
{{- end }}
