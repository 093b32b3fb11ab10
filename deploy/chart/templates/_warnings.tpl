{{/* Values that have no effect, or not yet, and steps that are left to the operator. One a line. */}}
{{- define "weir.warnings" -}}
{{- $name := include "weir.name" . }}
{{- $nodes := int .Values.nodes }}
{{- $overrides := include "weir.overrides" . | fromJson }}

{{- range .Values.removed }}
  {{- if le (int .) $nodes }}
removed: node {{ . }} keeps its pod, since nodes is {{ $nodes }}. If it is a member, take it out of this list.
  {{- end }}
{{- end }}
{{- range .Values.rejoin }}
  {{- if gt (int .) (int $.Values.founders) }}
rejoin: node {{ . }} is no founder, and joins anyway.
  {{- end }}
{{- end }}
{{- if and .Values.rejoin .Release.IsInstall }}
rejoin: these nodes take no part in founding a cluster, and the other founders wait for them. For a new one, leave the list empty.
{{- end }}
{{- with .Values.zones.ofNodes }}
  {{- if lt (len .) $nodes }}
zones.ofNodes: the nodes after node {{ len . }} have no zone. List all {{ $nodes }}.
  {{- end }}
  {{- if ne $.Values.zones.podLabel "topology.kubernetes.io/zone" }}
zones.podLabel: zones.ofNodes counts instead.
  {{- end }}
{{- end }}
{{- $shadowed := dict "WEIR__CLUSTER__SHARDS" "shards" "WEIR__CLUSTER__REPLICAS" "replicasPerShard" "WEIR__NODE__ZONE" "zones" }}
{{- range $variable, $value := $shadowed }}
  {{- if hasKey $overrides $variable }}
{{ $value }}: {{ $variable }} from config or env counts instead.
  {{- end }}
{{- end }}
{{- range .Values.env }}
  {{- if hasKey (include "weir.overrides" (dict "Values" (pick $.Values "config")) | fromJson) .name }}
config: {{ .name }} from env counts instead.
  {{- end }}
{{- end }}
{{- if and (not .Values.networkPolicy.enabled) (or .Values.networkPolicy.clients .Values.networkPolicy.monitors) }}
networkPolicy: clients and monitors keep nobody out unless enabled is true.
{{- end }}
{{- if and .Values.monitoring.labels (not (or .Values.monitoring.podMonitor .Values.monitoring.alerts)) }}
monitoring.labels: only podMonitor and alerts get them, and both are off.
{{- end }}
{{- if eq (toString .Values.updateStrategy) "OnDelete" }}
updateStrategy: with OnDelete, a pod changes only when you delete it.
{{- end }}

{{- $files := (lookup "v1" "ConfigMap" .Release.Namespace $name).data | default dict }}
{{- range $index := until $nodes }}
  {{- $id := add1 $index }}
  {{- with get $files (printf "node-%d.toml" $id) }}
    {{- $was := fromToml . }}
    {{- if and (eq $id 1) $was.cluster.replicas (ne (int $was.cluster.replicas) (int $.Values.replicasPerShard)) }}
replicasPerShard: counts only at the founding. Run `weir ctl placement set --replicas {{ $.Values.replicasPerShard }}`.
    {{- end }}
    {{- if and (eq $id 1) (ne $was.node.peer (print (include "weir.host" (list $ 1)) ":7401")) }}
clusterDomain: if no pod was ever ready, the volumes hold only the old domain, and no node starts on them. Then uninstall, delete the volume claims, and install again.
    {{- end }}
    {{- $zones := $.Values.zones.ofNodes | default list }}
    {{- if and (lt $index (len $zones)) (ne (index $zones $index) ($was.node.zone | default "")) (not (include "weir.restartsPods" $)) }}
zones.ofNodes: node {{ $id }} reads its new zone when it starts. Run `kubectl delete pod {{ $name }}-{{ $id }}`.
    {{- end }}
  {{- end }}
  {{- if $.Values.tls.secretName }}
    {{- with (lookup "v1" "Secret" $.Release.Namespace $.Values.tls.secretName).data }}
      {{- if not (and (hasKey . (printf "node-%d.crt" $id)) (hasKey . (printf "node-%d.key" $id))) }}
tls.secretName: node {{ $id }} cannot start until the secret has node-{{ $id }}.crt and node-{{ $id }}.key.
      {{- end }}
    {{- end }}
  {{- else if and (include "weir.tls" $) (not $.Values.tls.caConfigMap) }}
    {{- with (lookup "v1" "Secret" $.Release.Namespace (include "weir.nodeSecret" (list $ $id))).data }}
      {{- if not (get . "ca.crt") }}
tls: the secret of node {{ $id }} has no ca.crt. Name the authority in tls.caConfigMap.
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and $files (gt $nodes 1) (include "weir.restartsPods" .) (not (include "weir.livePods" . | fromJson).ready) }}
No pod is ready, so the rolling update may stop after the first. If the others need this upgrade too, run `kubectl delete pods --selector app.kubernetes.io/name=weir,app.kubernetes.io/instance={{ .Release.Name }}`.
{{- end }}
{{- $family := dig "spec" "ipFamilies" list (lookup "v1" "Service" .Release.Namespace $name) | first | toString }}
{{- if and (eq $family "IPv6") (not (or .Values.ipv6 (hasKey $overrides "WEIR__LISTEN__CLIENT"))) }}
ipv6: the Service has an IPv6 address, but the nodes listen only on IPv4. Set ipv6 to true.
{{- end }}
{{- end }}
