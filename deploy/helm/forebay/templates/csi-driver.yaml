{{- if .Values.csi.enabled -}}
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ .Values.csi.driverName }}
  labels:
    {{- include "forebay.labels" (list $ "csi") | nindent 4 }}
spec:
  attachRequired: false
  # Otherwise the kubelet would change the group and mode of every file in a volume. It still passes
  # fsGroup to the driver, which has the capability VOLUME_MOUNT_GROUP.
  fsGroupPolicy: None
  # Inline volumes would let the author of any pod choose a directory.
  volumeLifecycleModes: [Persistent]
{{- with .Values.csi.storageClass }}
{{- if .enabled }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ .name | default (include "forebay.name" $) }}
  labels:
    {{- include "forebay.labels" (list $ "csi") | nindent 4 }}
provisioner: {{ $.Values.csi.driverName }}
reclaimPolicy: {{ .reclaimPolicy }}
allowVolumeExpansion: true
parameters: {{ toJson .parameters }}
{{- with .mountOptions }}
mountOptions: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
