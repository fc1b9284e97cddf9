{{- if .Values.gateway.enabled }}
{{- $values := .Values.gateway }}
{{- $affinity := include "forebay.antiAffinity" (list $ "gateway" "preferred") | fromYaml -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "forebay.metadata" (list $ "gateway") | nindent 2 }}
  {{- with $values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $values.service.type }}
  selector:
    {{- include "forebay.selector" (list $ "gateway") | nindent 4 }}
  ports:
    - {name: s3, port: 20008, targetPort: s3}
    - {name: rest, port: 20009, targetPort: rest}
---
# Metrics need no credentials, so they are not part of the service above, which may be public.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "forebay.name" . }}-gateway-metrics
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "forebay.labels" (list $ "gateway") | nindent 4 }}
spec:
  clusterIP: None
  selector:
    {{- include "forebay.selector" (list $ "gateway") | nindent 4 }}
  ports:
    - {name: metrics, port: 20010, targetPort: metrics}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "forebay.metadata" (list $ "gateway") | nindent 2 }}
spec:
  replicas: {{ int $values.replicas }}
  selector:
    matchLabels:
      {{- include "forebay.selector" (list $ "gateway") | nindent 6 }}
  template:
    metadata:
      {{- include "forebay.podMetadata" (list $ "gateway" $values) | nindent 6 }}
    spec:
      {{- include "forebay.podSpec" (list $ (merge (deepCopy $values) (dict "affinity" $affinity))) | nindent 6 }}
      {{- include "forebay.podSecurity" . | nindent 6 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      initContainers:
        {{- include "forebay.waitForMasters" (list $ $values) | nindent 8 }}
      containers:
        - name: gateway
          {{- include "forebay.image" . | nindent 10 }}
          args: [gateway]
          env:
            {{- include "forebay.locality" . | nindent 12 }}
            {{- include "forebay.env" (list $values.env) | nindent 12 }}
          ports:
            - {name: s3, containerPort: 20008}
            - {name: rest, containerPort: 20009}
            - {name: metrics, containerPort: 20010}
          {{- include "forebay.probes" . | nindent 10 }}
          lifecycle:
            # Keep accepting connections until the nodes have stopped sending them here.
            preStop:
              exec: {command: [sleep, "5"]}
          {{- include "forebay.containerSecurity" . | nindent 10 }}
          resources: {{ toJson $values.resources }}
          volumeMounts:
            {{- include "forebay.volumeMounts" . | nindent 12 }}
            {{- if $values.httpsSecret }}
            - {name: https, mountPath: /etc/forebay-https, readOnly: true}
            {{- end }}
      volumes:
        {{- include "forebay.volumes" (list $ "gateway") | nindent 8 }}
        {{- with $values.httpsSecret }}
        - name: https
          secret:
            secretName: {{ . }}
        {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "forebay.metadata" (list $ "gateway") | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "forebay.selector" (list $ "gateway") | nindent 6 }}
{{- end }}
