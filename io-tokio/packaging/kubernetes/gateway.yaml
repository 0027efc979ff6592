# An application with a gateway in its pod, for the cluster of quorate.yaml:
# kubectl apply -f gateway.yaml
#
# The application connects to 127.0.0.1:23790. See docs/gateway.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: application
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: application}
  template:
    metadata:
      labels: {app.kubernetes.io/name: application}
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: gateway
          image: quorate:latest
          imagePullPolicy: IfNotPresent
          # This makes it a sidecar, which starts before the application and ends after it.
          restartPolicy: Always
          args:
            - gateway
            - start
            # Name the members. Behind their service, the gateway could not tell them apart.
            - --endpoints=quorate-0.quorate-members:2379,quorate-1.quorate-members:2379,quorate-2.quorate-members:2379
            - --state-file=/state/members
            # With TLS, mount a client's Secret, and add --cacert, --cert and --key.
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: state, mountPath: /state}
      containers:
        # Replace this container by yours.
        - name: application
          image: quorate:latest
          imagePullPolicy: IfNotPresent
          args: [ctl, --endpoints=127.0.0.1:23790, watch, greeting]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
      volumes:
        - name: state
          emptyDir: {}
