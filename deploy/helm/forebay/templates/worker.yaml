{{- $values := .Values.worker }}
{{- $storage := include "forebay.workerStorage" . | fromYaml -}}
# Only Prometheus uses this service. Clients learn the workers' addresses from the masters.
apiVersion: v1
kind: Service
metadata:
  {{- include "forebay.metadata" (list $ "worker") | nindent 2 }}
spec:
  clusterIP: None
  selector:
    {{- include "forebay.selector" (list $ "worker") | nindent 4 }}
  ports:
    - {name: metrics, port: 30000, targetPort: metrics}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- include "forebay.metadata" (list $ "worker") | nindent 2 }}
spec:
  # Give a restarted worker time to report its blocks before the next one is stopped.
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- include "forebay.selector" (list $ "worker") | nindent 6 }}
  template:
    metadata:
      {{- include "forebay.podMetadata" (list $ "worker" $values) | nindent 6 }}
    spec:
      {{- include "forebay.podSpec" (list $ $values) | nindent 6 }}
      {{- include "forebay.podSecurity" . | nindent 6 }}
      serviceAccountName: {{ include "forebay.name" . }}-server
      automountServiceAccountToken: false
      # Longer than the preStop hook plus worker.drain.timeout, for which a worker waits for the writes in progress.
      terminationGracePeriodSeconds: 960
      {{- if $values.hostNetwork }}
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      initContainers:
        {{- include "forebay.volumePermissions" (list $ $storage.mounts) | nindent 8 }}
        {{- include "forebay.waitForMasters" (list $ $values) | nindent 8 }}
      containers:
        - name: worker
          {{- include "forebay.image" . | nindent 10 }}
          args: [worker]
          env:
            - name: FOREBAY_WORKER_ADVERTISE
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            {{- include "forebay.locality" . | nindent 12 }}
            {{- include "forebay.env" (list .Values.stores.env $values.env) | nindent 12 }}
          envFrom: {{ toJson .Values.stores.envFrom }}
          ports:
            - {name: data, containerPort: 29999}
            - {name: metrics, containerPort: 30000}
          {{- include "forebay.probes" . | nindent 10 }}
          {{- if .Values.orderedUpgrades }}
          lifecycle:
            # Keep serving while the masters are upgraded, because the next worker would only wait.
            # Helm changes the masters just after the workers, hence the delay.
            preStop:
              exec: {command: [sh, -c, "sleep 5; exec forebay admin wait-for-masters --settled --timeout 10m"]}
          {{- end }}
          {{- include "forebay.containerSecurity" . | nindent 10 }}
          resources: {{ toJson $values.resources }}
          volumeMounts:
            {{- include "forebay.volumeMounts" . | nindent 12 }}
            {{- concat $storage.mounts .Values.stores.volumeMounts | toYaml | nindent 12 }}
      volumes:
        {{- include "forebay.volumes" (list $ "worker") | nindent 8 }}
        {{- concat $storage.volumes .Values.stores.volumes | toYaml | nindent 8 }}
