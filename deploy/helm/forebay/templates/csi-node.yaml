{{- if .Values.csi.enabled }}
{{- $csi := .Values.csi }}
{{- $pluginDir := printf "%s/plugins/%s" $csi.kubeletDir $csi.driverName }}
{{- $storage := include "forebay.workerStorage" . | fromYaml }}
{{- $mounter := merge (deepCopy $csi.mounter) (pick $csi.node "affinity" "nodeSelector" "tolerations") -}}
# The node plugin owns no mounts, so it can be restarted and updated at any time.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- include "forebay.metadata" (list $ "csi-node") | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "forebay.selector" (list $ "csi-node") | nindent 6 }}
  template:
    metadata:
      {{- include "forebay.podMetadata" (list $ "csi-node" $csi.node) | nindent 6 }}
    spec:
      {{- include "forebay.podSpec" (list $ $csi.node) | nindent 6 }}
      automountServiceAccountToken: false
      # The kubelet's directories belong to root.
      securityContext:
        runAsUser: 0
        runAsGroup: 0
        seccompProfile: {type: RuntimeDefault}
        seLinuxOptions: {type: spc_t}
      containers:
        - name: node
          {{- include "forebay.image" . | nindent 10 }}
          args:
            - csi
            - node
            - --endpoint=/csi/csi.sock
            - --socket=/csi/mounter.sock
            - --driver-name={{ $csi.driverName }}
            - --node-id=$(NODE_NAME)
            - --registration-dir=/registration
            - --kubelet-endpoint={{ $pluginDir }}/csi.sock
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            {{- include "forebay.env" (list $csi.node.env) | nindent 12 }}
          {{- include "forebay.containerSecurity" . | nindent 10 }}
          resources: {{ toJson $csi.node.resources }}
          volumeMounts:
            - {name: config, mountPath: /etc/forebay, readOnly: true}
            - {name: sockets, mountPath: /csi}
            - {name: registration, mountPath: /registration}
      volumes:
        - name: config
          configMap:
            name: {{ include "forebay.name" . }}-config
        - name: sockets
          hostPath: {path: {{ quote $pluginDir }}, type: DirectoryOrCreate}
        - name: registration
          hostPath: {path: "{{ $csi.kubeletDir }}/plugins_registry", type: Directory}
---
# The mounter runs the FUSE daemons. Restarting it breaks the files that pods have open, so it has no
# liveness probe, and is updated only when an operator deletes its pod.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- include "forebay.metadata" (list $ "csi-mounter") | nindent 2 }}
spec:
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels:
      {{- include "forebay.selector" (list $ "csi-mounter") | nindent 6 }}
  template:
    metadata:
      {{- include "forebay.podMetadata" (list $ "csi-mounter" $mounter) | nindent 6 }}
    spec:
      {{- include "forebay.podSpec" (list $ $mounter) | nindent 6 }}
      automountServiceAccountToken: false
      # The FUSE daemons read the supplementary groups of pods' processes, including fsGroup, from /proc.
      hostPID: true
      # A mounter with volumes keeps serving for this long after its pod is deleted.
      terminationGracePeriodSeconds: 60
      containers:
        - name: mounter
          {{- include "forebay.image" . | nindent 10 }}
          args:
            - csi
            - mounter
            - --socket=/csi/mounter.sock
            - --state-dir=/data/mounter
            - --kubelet-dir={{ $csi.kubeletDir }}
            - --single-process-oom-kill
          env:
            {{- include "forebay.locality" . | nindent 12 }}
            {{- include "forebay.env" (list $mounter.env) | nindent 12 }}
          # Fails while a volume's mount is dead or hangs. The pod's events name the volume.
          readinessProbe:
            exec: {command: [forebay, csi, volumes, --socket=/csi/mounter.sock]}
            periodSeconds: 15
            timeoutSeconds: 15
            failureThreshold: 2
          securityContext:
            privileged: true
            runAsUser: 0
            runAsGroup: 0
            readOnlyRootFilesystem: true
          resources: {{ toJson $mounter.resources }}
          volumeMounts:
            {{- include "forebay.volumeMounts" . | nindent 12 }}
            - {name: sockets, mountPath: /csi}
            - {name: state, mountPath: /data/mounter}
            - {name: kubelet, mountPath: {{ quote $csi.kubeletDir }}, mountPropagation: Bidirectional}
            {{- range $storage.mounts }}
            - {name: {{ .name }}, mountPath: {{ .mountPath }}, readOnly: true}
            {{- end }}
      volumes:
        {{- include "forebay.volumes" (list $ "csi" "live") | nindent 8 }}
        - name: sockets
          hostPath: {path: {{ quote $pluginDir }}, type: DirectoryOrCreate}
        - name: state
          hostPath:
            path: {{ $mounter.hostPath | default (printf "%s/mounter" (include "forebay.hostPath" .)) | quote }}
            type: DirectoryOrCreate
        - name: kubelet
          hostPath: {path: {{ quote $csi.kubeletDir }}, type: Directory}
        {{- toYaml $storage.volumes | nindent 8 }}
{{- end }}
