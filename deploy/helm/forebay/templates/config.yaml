# Only the mounters read this, because upgrades do not replace them. Other pods have their own copy.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "forebay.metadata" (list $ "config") | nindent 2 }}
data:
  forebay.yaml: |
    {{- include "forebay.config" . | nindent 4 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "forebay.metadata" (list $ "server") | nindent 2 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
