apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "weir.name" . }}
  {{- include "weir.metadata" . | nindent 2 }}
spec:
  # However many nodes there are, any two may hold the majority of a shard.
  maxUnavailable: 1
  # Otherwise pods that serve nothing would block every drain once the majority is lost.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "weir.selector" . | nindent 6 }}
