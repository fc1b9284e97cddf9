{{/* The file forebay.yaml, which all components share. */}}
{{- define "forebay.config" -}}
{{- mergeOverwrite (include "forebay.defaultConfig" . | fromYaml) (deepCopy .Values.config) | toYaml -}}
{{- end }}

{{- define "forebay.defaultConfig" -}}
{{- $masters := list -}}
{{- $peers := list -}}
{{- range until (int .Values.master.replicas) -}}
  {{- $id := printf "%s-master-%d" (include "forebay.name" $) . -}}
  {{- $host := printf "%s.%s" $id (include "forebay.masterDomain" $) -}}
  {{- $masters = append $masters (printf "%s:19998" $host) -}}
  {{- $peers = append $peers (printf "%s=%s:19997/%s:19998" $id $host $host) -}}
{{- end -}}
security:
  {{- if .Values.insecure }}
  insecure: true
  {{- else }}
  certs: /etc/forebay-certs
  {{- end }}
master:
  address: ":19998"
  http: {address: ":19999"}
  journal: {address: ":19997", dir: /data/master/journal}
  metadata: {dir: /data/master/metadata}
  root: {uri: {{ quote .Values.stores.root }}}
  {{- if .Values.master.join }}
  join: true
  {{- else }}
  peers: {{ toJson $peers }}
  {{- end }}
worker:
  address: ":29999"
  http: {address: ":30000"}
  masters: {{ toJson $masters }}
  dir: /data/worker
  tiers: {{ (include "forebay.workerStorage" . | fromYaml).tiers | toJson }}
gateway:
  s3: {address: ":20008"}
  rest: {address: ":20009"}
  http: {address: ":20010"}
  {{- if or .Values.gateway.httpsSecret (not .Values.insecure) }}
  {{- $dir := ternary "/etc/forebay-certs" "/etc/forebay-https" (empty .Values.gateway.httpsSecret) }}
  tls: {cert: {{ $dir }}/tls.crt, key: {{ $dir }}/tls.key}
  {{- end }}
client:
  masters: {{ toJson $masters }}
{{- end }}
