# Seeds of the simulator on a Kubernetes cluster: an indexed Job, each pod a shard of the same
# seeds. In a checkout, with REGISTRY set to a registry from which the cluster pulls:
#
#   podman build -f docs/ci/Containerfile -t "$REGISTRY/quorate-sim" .
#   podman push "$REGISTRY/quorate-sim"
#   sed "s|image: quorate-sim|image: $REGISTRY/quorate-sim|" docs/ci/quorate-sim.job.yaml | kubectl apply -f -
#   kubectl get job quorate-sim --watch        # until it is Complete or Failed
#   kubectl logs -l batch.kubernetes.io/job-name=quorate-sim --tail=-1 --prefix > seeds.txt
#   grep 'reproduce with' seeds.txt            # these commands work on any machine
apiVersion: batch/v1
kind: Job
metadata:
  name: quorate-sim
spec:
  completionMode: Indexed
  completions: 16
  parallelism: 16
  # A seed that failed fails again: the pod is kept as it ended.
  backoffLimitPerIndex: 0
  maxFailedIndexes: 16
  template:
    spec:
      restartPolicy: Never
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: quorate-sim
          image: quorate-sim:latest
          command: [sh, -c]
          args:
            - exec quorate-sim run --start 0 --seeds 100000 --shard "$JOB_COMPLETION_INDEX/16" --jobs 1 --repeat-every 10
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          resources:
            requests: { cpu: "1", memory: 256Mi }
            limits: { memory: 1Gi }
