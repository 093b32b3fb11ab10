{{- /* The rules that depend on what is running. Renders nothing. */}}
{{- $name := include "weir.name" . }}
{{- $nodes := int .Values.nodes }}
{{- $removed := toStrings .Values.removed }}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- range $key, $was := fromJson (get .metadata.annotations "weir/founded-with") }}
    {{- if ne (toString $was) (toString (get $.Values $key)) }}
      {{- fail (printf "%s: cannot be changed, the cluster was founded with %v" $key $was) }}
    {{- end }}
  {{- end }}
  {{- range $id := untilStep (int .spec.replicas) $nodes -1 }}
    {{- if not (has (toString $id) $removed) }}
      {{- fail (printf "nodes: first run `weir ctl member remove %d`, then list %d in `removed`" $id $id) }}
    {{- end }}
  {{- end }}
  {{- /* Left there, the entry would later let a member's pod be dropped. */}}
  {{- range $id := untilStep $nodes (int .spec.replicas) -1 }}
    {{- if has (toString $id) $removed }}
      {{- fail (printf "removed: to add node %d again, take it out of this list and run `weir ctl member add %d`" $id $id) }}
    {{- end }}
  {{- end }}

  {{- /* Chart 0.1.0 left rollingUpdate to the API server's defaults, which server-side apply cannot remove. */}}
  {{- if and (eq (toString $.Values.updateStrategy) "OnDelete") .spec.updateStrategy.rollingUpdate (not (hasKey .metadata.annotations "weir/pod-template")) }}
    {{- fail (printf "updateStrategy: coming from chart 0.1.0, first run `kubectl delete statefulset %s --cascade=orphan`, which stops no pod" $name) }}
  {{- end }}

  {{- $claim := (first .spec.volumeClaimTemplates).spec }}
  {{- $remedy := printf "Kubernetes cannot change that in a StatefulSet. Run `kubectl delete statefulset %s --cascade=orphan`, upgrade again, and see Storage in docs/operate/kubernetes.md" $name }}
  {{- if ne (include "weir.bytes" $claim.resources.requests.storage) (include "weir.bytes" $.Values.storage.size) }}
    {{- fail (printf "storage.size: is %s now. %s" $claim.resources.requests.storage $remedy) }}
  {{- end }}
  {{- if ne ($claim.storageClassName | default "") ($.Values.storage.className | default "") }}
    {{- fail (printf "storage.className: is %q now. %s" ($claim.storageClassName | default "") $remedy) }}
  {{- end }}
{{- end }}

{{- if include "weir.restartsPods" . }}
  {{- $pods := include "weir.livePods" . | fromJson }}
  {{- /* The controller works from the last pod to the first, and waits only for those that it has passed. */}}
  {{- if and $pods.ready $pods.down (lt (int (first $pods.down)) (int (last $pods.ready))) }}
    {{- $down := printf "%s-%v" $name (first $pods.down) }}
    {{- fail (printf "pod %s is not ready, and this upgrade would stop %s-%v as well. Wait for it or mend it first. If it needs this upgrade, add `--set updateStrategy=OnDelete`, run `kubectl delete pod %s`, and once it is ready set updateStrategy=RollingUpdate" $down $name (last $pods.ready) $down) }}
  {{- end }}

  {{- $order := dict "off" 0 "allow" 1 "prefer" 2 "require" 3 }}
  {{- $mode := include "weir.tlsMode" . }}
  {{- range $was := $pods.tlsModes }}
    {{- $steps := sub (get $order $mode) (get $order $was) }}
    {{- if and (gt $nodes 1) (hasKey $order $mode) (gt (mul $steps $steps) 1) }}
      {{- fail (printf "config.tls.mode: a restarted pod (%s) could not talk to the others (%s). Go through off, allow, prefer and require, one upgrade for each" $mode $was) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- with .Values.tls.secretName }}
  {{- $files := (lookup "v1" "Secret" $.Release.Namespace .).data | default dict }}
  {{- if and (hasKey $files "tls.crt") (not (hasKey $files "node-1.crt")) }}
    {{- fail (printf "tls.secretName: %s holds one certificate, but each node needs its own. Use tls.issuerRef or tls.secretPrefix" .) }}
  {{- end }}
{{- end }}
