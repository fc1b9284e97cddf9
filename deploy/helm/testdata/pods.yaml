# The applications of TestGuestKubernetes. The last word of a command lets the test find the process.

# This pod fails for good at its first error. It keeps one file open, and writes and reads others.
apiVersion: v1
kind: Pod
metadata: {name: steady, labels: {app: steady}}
spec:
  restartPolicy: Never
  tolerations: [{operator: Exists}]
  securityContext: {runAsUser: 1000, runAsGroup: 1000, fsGroup: 1000}
  containers:
    - name: steady
      image: forebay:0.1.0
      workingDir: /data
      command:
        - sh
        - -ec
        - |
          trap 'echo last >&3; exit 0' TERM
          exec 3>open
          for n in $(seq 10000); do
            echo $n | dd of=file-$n conv=fsync status=none
            test "$(cat file-$n)" = $n
            echo $n >&3
            sleep 3
          done
      volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: steady}}]
---
# The test kills the FUSE daemon of this pod's volume.
apiVersion: v1
kind: Pod
metadata: {name: fragile, labels: {app: fragile}}
spec:
  tolerations: [{operator: Exists}]
  containers:
    - name: plain
      image: pause:local
      args: [container-plain]
      volumeMounts: [{name: data, mountPath: /data}]
    - name: probed
      image: pause:local
      args: [container-probed]
      volumeMounts: [{name: data, mountPath: /data}]
      livenessProbe:
        exec: {command: [stat, -f, /data]}
        timeoutSeconds: 30
        failureThreshold: 1
    - name: propagating
      image: pause:local
      args: [container-propagating]
      volumeMounts: [{name: data, mountPath: /data, mountPropagation: HostToContainer}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: fragile}}]
