{{- $name := include "forebay.name" . }}
{{- $values := .Values.master }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-master" $name) }}
{{- if and $installed (not $values.join) }}
  {{- /* A StatefulSet that was scaled to 0 for maintenance says nothing about the membership. */}}
  {{- if not (has (int $installed.spec.replicas) (list 0 (int $values.replicas))) }}
    {{- fail "master.replicas differs from the running masters: follow 'Change the number of masters' in docs/guide/kubernetes.md" }}
  {{- end }}
{{- end }}
{{- $data := list (dict "name" "data" "mountPath" "/data/master") }}
{{- $affinity := include "forebay.antiAffinity" (list $ "master" $values.antiAffinity) | fromYaml -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "forebay.metadata" (list $ "master") | nindent 2 }}
spec:
  clusterIP: None
  # Masters become ready by electing a leader, for which they need each other's addresses.
  publishNotReadyAddresses: true
  selector:
    {{- include "forebay.selector" (list $ "master") | nindent 4 }}
  ports:
    - {name: rpc, port: 19998, targetPort: rpc}
    - {name: journal, port: 19997, targetPort: journal}
    - {name: metrics, port: 19999, targetPort: metrics}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "forebay.metadata" (list $ "master") | nindent 2 }}
spec:
  serviceName: {{ $name }}-master
  replicas: {{ int $values.replicas }}
  # The first master cannot become ready before the others have started.
  podManagementPolicy: Parallel
  # Give a restarted master time to catch up before the next one is stopped.
  minReadySeconds: 30
  selector:
    matchLabels:
      {{- include "forebay.selector" (list $ "master") | nindent 6 }}
  template:
    metadata:
      {{- include "forebay.podMetadata" (list $ "master" $values) | nindent 6 }}
    spec:
      {{- include "forebay.podSpec" (list $ (merge (deepCopy $values) (dict "affinity" $affinity))) | nindent 6 }}
      {{- include "forebay.podSecurity" . | nindent 6 }}
      serviceAccountName: {{ $name }}-server
      # With OpenID Connect, the masters may need the API server's CA from the token's directory.
      automountServiceAccountToken: {{ not (empty (dig "security" "oidc" "issuer" "" .Values.config)) }}
      terminationGracePeriodSeconds: 60
      {{- with include "forebay.volumePermissions" (list $ $data) }}
      initContainers:
        {{- . | nindent 8 }}
      {{- end }}
      containers:
        - name: master
          {{- include "forebay.image" . | nindent 10 }}
          args: [master]
          env:
            - name: FOREBAY_MASTER_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: FOREBAY_MASTER_ADVERTISE
              value: $(FOREBAY_MASTER_ID).{{ include "forebay.masterDomain" . }}
            - name: FOREBAY_MASTER_JOURNAL_ADVERTISE
              value: $(FOREBAY_MASTER_ADVERTISE)
            {{- include "forebay.env" (list .Values.stores.env $values.env) | nindent 12 }}
          envFrom: {{ toJson .Values.stores.envFrom }}
          ports:
            - {name: rpc, containerPort: 19998}
            - {name: journal, containerPort: 19997}
            - {name: metrics, containerPort: 19999}
          {{- include "forebay.probes" . | nindent 10 }}
          {{- include "forebay.containerSecurity" . | nindent 10 }}
          resources: {{ toJson $values.resources }}
          volumeMounts:
            {{- include "forebay.volumeMounts" . | nindent 12 }}
            {{- concat $data .Values.stores.volumeMounts | toYaml | nindent 12 }}
      volumes:
        {{- include "forebay.volumes" (list $ "master") | nindent 8 }}
        {{- with .Values.stores.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $values.storage.size }}
{{- if gt (int $values.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "forebay.metadata" (list $ "master") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "forebay.selector" (list $ "master") | nindent 6 }}
{{- end }}
