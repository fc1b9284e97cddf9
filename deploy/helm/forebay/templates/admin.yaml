{{- if .Values.admin.enabled }}
{{- $values := .Values.admin -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "forebay.metadata" (list $ "admin") | nindent 2 }}
spec:
  replicas: 1
  selector:
    matchLabels:
      {{- include "forebay.selector" (list $ "admin") | nindent 6 }}
  template:
    metadata:
      {{- include "forebay.podMetadata" (list $ "admin" $values) | nindent 6 }}
    spec:
      {{- include "forebay.podSpec" (list $ $values) | nindent 6 }}
      {{- include "forebay.podSecurity" . | nindent 6 }}
      automountServiceAccountToken: false
      containers:
        - name: admin
          {{- include "forebay.image" . | nindent 10 }}
          command: [sh, -c, "trap exit TERM; while :; do sleep 3600 & wait; done"]
          workingDir: /tmp
          env:
            {{- if .Values.insecure }}
            - {name: FOREBAY_USER, value: root}
            {{- end }}
            {{- include "forebay.env" (list $values.env) | nindent 12 }}
          {{- include "forebay.containerSecurity" . | nindent 10 }}
          resources: {{ toJson $values.resources }}
          volumeMounts:
            {{- include "forebay.volumeMounts" . | nindent 12 }}
      volumes:
        {{- include "forebay.volumes" (list $ "admin") | nindent 8 }}
{{- end }}
