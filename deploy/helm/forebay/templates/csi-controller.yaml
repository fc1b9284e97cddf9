{{- if .Values.csi.enabled }}
{{- $name := printf "%s-csi-controller" (include "forebay.name" .) }}
{{- $role := printf "%s-csi-controller" (include "forebay.clusterName" .) }}
{{- $values := .Values.csi.controller -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "forebay.metadata" (list $ "csi-controller") | nindent 2 }}
---
# The rules of the provisioner and the resizer, without those for secrets, snapshots and attachments.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role }}
  labels:
    {{- include "forebay.labels" (list $ "csi-controller") | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch, update]}
  - {apiGroups: [""], resources: [persistentvolumeclaims/status], verbs: [patch]}
  - {apiGroups: [""], resources: [events], verbs: [list, watch, create, update, patch]}
  - {apiGroups: [""], resources: [nodes], verbs: [get, list, watch]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses, csinodes, volumeattributesclasses], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role }}
  labels:
    {{- include "forebay.labels" (list $ "csi-controller") | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
---
# The sidecars elect a leader.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "forebay.metadata" (list $ "csi-controller") | nindent 2 }}
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, list, watch, create, update, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "forebay.metadata" (list $ "csi-controller") | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "forebay.metadata" (list $ "csi-controller") | nindent 2 }}
spec:
  replicas: {{ int $values.replicas }}
  selector:
    matchLabels:
      {{- include "forebay.selector" (list $ "csi-controller") | nindent 6 }}
  template:
    metadata:
      {{- include "forebay.podMetadata" (list $ "csi-controller" $values) | nindent 6 }}
    spec:
      {{- include "forebay.podSpec" (list $ $values) | nindent 6 }}
      {{- include "forebay.podSecurity" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      initContainers:
        {{- include "forebay.waitForMasters" (list $ $values) | nindent 8 }}
      containers:
        - name: controller
          {{- include "forebay.image" . | nindent 10 }}
          args: [csi, controller, --endpoint=/csi/csi.sock, --driver-name={{ .Values.csi.driverName }}]
          env:
            {{- include "forebay.env" (list $values.env) | nindent 12 }}
          {{- include "forebay.containerSecurity" . | nindent 10 }}
          resources: {{ toJson $values.resources }}
          volumeMounts:
            {{- include "forebay.volumeMounts" . | nindent 12 }}
            - {name: socket, mountPath: /csi}
        {{- range list "provisioner" "resizer" }}
        - name: {{ . }}
          image: {{ index $.Values.csi.sidecars . | quote }}
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=5m
            {{- if eq . "resizer" }}
            # Volumes expand while in use, so the resizer need not watch all pods.
            - --handle-volume-inuse-error=false
            {{- end }}
          {{- include "forebay.containerSecurity" $ | nindent 10 }}
          resources: {{ toJson $.Values.csi.sidecars.resources }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- end }}
      volumes:
        {{- include "forebay.volumes" (list $ "csi") | nindent 8 }}
        - name: socket
          emptyDir: {}
{{- end }}
