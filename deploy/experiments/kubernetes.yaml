# Runs an experiment as an indexed job. First put forebay-lab and policies.yaml on a ReadWriteMany
# volume with the claim "experiments". A pod that is replaced resumes its shard. When the job is
# complete, run this in the volume:
#
#   ./forebay-lab sim merge policies.yaml
apiVersion: batch/v1
kind: Job
metadata:
  name: forebay-experiment
spec:
  completionMode: Indexed
  completions: 20 # the same as in --shard
  parallelism: 20
  backoffLimitPerIndex: 2
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: shard
          image: debian:stable-slim
          workingDir: /experiments
          command: [sh, -c, 'exec ./forebay-lab sim experiment policies.yaml --shard "$JOB_COMPLETION_INDEX/20"']
          resources:
            limits: {cpu: 4, memory: 16Gi} # These determine the defaults of --jobs and --memory.
          volumeMounts:
            - {name: experiments, mountPath: /experiments}
      volumes:
        - name: experiments
          persistentVolumeClaim: {claimName: experiments}
