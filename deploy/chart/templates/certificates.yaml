{{- $name := include "weir.name" . }}
{{- if .Values.tls.issuerRef }}
{{- range $id := untilStep 1 (int (add1 .Values.nodes)) 1 }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-{{ $id }}
  {{- include "weir.metadata" $ | nindent 2 }}
spec:
  secretName: {{ include "weir.nodeSecret" (list $ $id) | quote }}
  issuerRef: {{ toJson $.Values.tls.issuerRef }}
  commonName: node-{{ $id }}.weir
  # Weir checks the first. Other gRPC clients check the name that they dial.
  dnsNames:
    - node-{{ $id }}.weir
    - {{ include "weir.host" (list $ $id) | trimSuffix "." }}
    - {{ $name }}.{{ $.Release.Namespace }}.svc
    - {{ $name }}.{{ $.Release.Namespace }}.svc.{{ trimSuffix "." $.Values.clusterDomain }}
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
{{- end }}
{{- end }}
