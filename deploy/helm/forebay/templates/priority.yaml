{{- if .Values.priorityClass.enabled -}}
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: {{ include "forebay.clusterName" . }}
  labels:
    {{- include "forebay.labels" (list $ "server") | nindent 4 }}
description: Forebay's servers, which must not be preempted or evicted before the pods that use them.
value: 100000000
{{- end }}
