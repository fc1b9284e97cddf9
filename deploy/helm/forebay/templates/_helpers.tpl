{{/*
The prefix of all names. It leaves room for the suffixes of objects, and for the labels that the
StatefulSet controller derives from them.
*/}}
{{- define "forebay.name" -}}
{{- $name := ternary .Release.Name (printf "%s-forebay" .Release.Name) (contains "forebay" .Release.Name) -}}
{{- $name | replace "." "-" | trunc 44 | trimSuffix "-" -}}
{{- end }}

{{/* The name of an object outside of namespaces, which must differ between releases. */}}
{{- define "forebay.clusterName" -}}
{{ include "forebay.name" . }}-{{ .Release.Namespace }}
{{- end }}

{{- define "forebay.image" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{/* The templates that take a list expect the root context and the name of a component. */}}
{{- define "forebay.selector" -}}
{{- $ := index . 0 -}}
app.kubernetes.io/name: forebay
app.kubernetes.io/instance: {{ $.Release.Name | quote }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{- define "forebay.labels" -}}
{{- $ := index . 0 -}}
{{ include "forebay.selector" . }}
app.kubernetes.io/version: {{ $.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ $.Release.Service }}
helm.sh/chart: {{ printf "%s-%s" $.Chart.Name $.Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "forebay.metadata" -}}
{{- $ := index . 0 -}}
name: {{ include "forebay.name" $ }}-{{ index . 1 }}
namespace: {{ $.Release.Namespace | quote }}
labels:
  {{- include "forebay.labels" . | nindent 2 }}
{{- end }}

{{/* The metadata of a pod. The third element is the component's values. */}}
{{- define "forebay.podMetadata" -}}
{{- $ := index . 0 -}}
{{- $values := index . 2 -}}
labels:
  {{- include "forebay.selector" . | nindent 2 }}
  {{- with $values.podLabels }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
annotations:
  forebay.github.io/config: {{ include "forebay.config" $ | toJson }}
  {{- with $values.podAnnotations }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}

{{/* The fields that all pods have. The second element is the component's values. */}}
{{- define "forebay.podSpec" -}}
{{- $ := index . 0 -}}
{{- $values := index . 1 -}}
# Service links would set variables such as FOREBAY_GATEWAY_PORT, which forebay rejects as unknown keys.
enableServiceLinks: false
nodeSelector:
  {{- merge (dict) ($values.nodeSelector | default dict) (dict "kubernetes.io/os" "linux") | toYaml | nindent 2 }}
{{- with pick $values "affinity" "tolerations" }}
{{ toYaml . }}
{{- end }}
{{- with dig "priorityClassName" (ternary (include "forebay.clusterName" $) "" $.Values.priorityClass.enabled) $values }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with $.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "forebay.podSecurity" -}}
securityContext:
  runAsNonRoot: true
  runAsUser: {{ int64 .Values.runAsUser }}
  runAsGroup: {{ int64 .Values.runAsGroup }}
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "forebay.containerSecurity" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/*
An affinity that keeps the pods of a component on different nodes. The third element is "required"
or "preferred".
*/}}
{{- define "forebay.antiAffinity" -}}
{{- $selector := dict "matchLabels" (include "forebay.selector" . | fromYaml) -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector -}}
podAntiAffinity:
  {{- if eq (index . 2) "required" }}
  requiredDuringSchedulingIgnoredDuringExecution: {{ list $term | toJson }}
  {{- else }}
  preferredDuringSchedulingIgnoredDuringExecution: {{ list (dict "weight" 100 "podAffinityTerm" $term) | toJson }}
  {{- end }}
{{- end }}

{{/* An init container that gives the top directories of the volumes in the second element to the user. */}}
{{- define "forebay.volumePermissions" -}}
{{- $ := index . 0 -}}
{{- if $.Values.volumePermissions -}}
- name: volume-permissions
  {{- include "forebay.image" $ | nindent 2 }}
  command:
    - chown
    - "{{ int64 $.Values.runAsUser }}:{{ int64 $.Values.runAsGroup }}"
    {{- range index . 1 }}
    - {{ .mountPath }}
    {{- end }}
  securityContext:
    runAsNonRoot: false
    runAsUser: 0
    allowPrivilegeEscalation: false
    readOnlyRootFilesystem: true
    capabilities: {drop: [ALL], add: [CHOWN]}
  resources:
    requests: {cpu: 10m, memory: 16Mi}
    limits: {memory: 64Mi}
  volumeMounts:
    {{- index . 1 | toYaml | nindent 4 }}
{{- end }}
{{- end }}

{{/*
An init container that keeps a new build from starting before the masters run it. The rolling update
of the other pods waits meanwhile. The second element is the component's values.
*/}}
{{- define "forebay.waitForMasters" -}}
{{- $ := index . 0 -}}
{{- $values := index . 1 -}}
{{- if $.Values.orderedUpgrades -}}
- name: wait-for-masters
  {{- include "forebay.image" $ | nindent 2 }}
  args: [admin, wait-for-masters]
  env:
    {{- include "forebay.env" (list $values.env) | nindent 4 }}
  {{- include "forebay.containerSecurity" $ | nindent 2 }}
  resources: {{ toJson $values.resources }}
  volumeMounts:
    {{- include "forebay.volumeMounts" $ | nindent 4 }}
{{- end }}
{{- end }}

{{- define "forebay.secret" -}}
{{- $ := index . 0 -}}
{{- index $.Values.tls.secrets (index . 1) | default (printf "%s-%s-tls" (include "forebay.name" $) (index . 1)) -}}
{{- end }}

{{/*
The volumes of each pod that connects to the cluster. The component is a key of tls.secrets.

The configuration comes from the pod's own annotation, so that an old build never restarts with a
newer one. With a third element, it comes from the ConfigMap, and follows upgrades.
*/}}
{{- define "forebay.volumes" -}}
{{- $ := index . 0 -}}
- name: config
  {{- if eq (len .) 3 }}
  configMap:
    name: {{ include "forebay.name" $ }}-config
  {{- else }}
  downwardAPI:
    items:
      - path: forebay.yaml
        fieldRef: {fieldPath: "metadata.annotations['forebay.github.io/config']"}
  {{- end }}
- name: tmp
  emptyDir: {}
{{- if not $.Values.insecure }}
- name: certs
  projected:
    sources:
      - secret:
          name: {{ include "forebay.secret" . }}
      {{- if and (eq (index . 1) "master") $.Values.tls.secretsKey }}
      - secret:
          name: {{ $.Values.tls.secretsKey }}
          items: [{key: secrets.key, path: secrets.key}]
      {{- end }}
{{- end }}
{{- end }}

{{- define "forebay.volumeMounts" -}}
- {name: config, mountPath: /etc/forebay, readOnly: true}
- {name: tmp, mountPath: /tmp}
{{- if not .Values.insecure }}
- {name: certs, mountPath: /etc/forebay-certs, readOnly: true}
{{- end }}
{{- end }}

{{/* The environment of a container, given a list of further lists of variables. */}}
{{- define "forebay.env" -}}
- {name: FOREBAY_CONFIG, value: /etc/forebay/forebay.yaml}
{{- range . }}
{{- with . }}
{{ toYaml . }}
{{- end }}
{{- end }}
{{- end }}

{{/*
The variables that say where a pod runs. The pods of a node have different network namespaces, so
by default they would count as different machines.
*/}}
{{- define "forebay.locality" -}}
- name: FOREBAY_LOCALITY_MACHINE
  valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
{{- if not (dig "locality" "zone" "" .Values.config) }}
- name: FOREBAY_LOCALITY_ZONE
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
{{- end }}
{{- end }}

{{- define "forebay.scheme" -}}
{{ ternary "http" "https" .Values.insecure }}
{{- end }}

{{/*
A server answers only once it has recovered its state, which can take long with a large namespace or
cache. The startup probe allows an hour.
*/}}
{{- define "forebay.probes" -}}
{{- $scheme := include "forebay.scheme" . | upper -}}
startupProbe:
  httpGet: {path: /healthz, port: metrics, scheme: {{ $scheme }}}
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 1800
livenessProbe:
  httpGet: {path: /healthz, port: metrics, scheme: {{ $scheme }}}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet: {path: /readyz, port: metrics, scheme: {{ $scheme }}}
  periodSeconds: 5
  timeoutSeconds: 5
{{- end }}

{{/* The domain below which each master's pod has a name. */}}
{{- define "forebay.masterDomain" -}}
{{ include "forebay.name" . }}-master.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The default parent of the release's directories on a node. */}}
{{- define "forebay.hostPath" -}}
/var/lib/forebay-kubernetes/{{ .Release.Namespace }}/{{ include "forebay.name" . }}
{{- end }}

{{/*
The worker's directories on the node, as lists of volumes and mounts, and its tiers. The mounter
mounts them at the same paths, which short-circuit reads need.
*/}}
{{- define "forebay.workerStorage" -}}
{{- $dir := .Values.worker.hostPath | default (printf "%s/worker" (include "forebay.hostPath" .)) -}}
{{- $volumes := list (dict "name" "worker" "hostPath" (dict "path" $dir "type" "DirectoryOrCreate")) -}}
{{- $mounts := list (dict "name" "worker" "mountPath" "/data/worker") -}}
{{- $tiers := list -}}
{{- range .Values.worker.tiers -}}
  {{- $name := printf "tier-%s" (lower .name) -}}
  {{- $path := printf "/data/worker/%s" $name -}}
  {{- if .hostPath -}}
    {{- $path = printf "/data/%s" $name -}}
    {{- $volumes = append $volumes (dict "name" $name "hostPath" (dict "path" .hostPath "type" "DirectoryOrCreate")) -}}
    {{- $mounts = append $mounts (dict "name" $name "mountPath" $path) -}}
  {{- end -}}
  {{- $tiers = append $tiers (dict "name" .name "dir" $path "capacity" .capacity) -}}
{{- end -}}
{{- dict "volumes" $volumes "mounts" $mounts "tiers" $tiers | toYaml -}}
{{- end }}
