# The service registry beside the cluster of quorate.yaml: kubectl apply -f discovery.yaml
#
# Pods and machines outside Kubernetes register under the same names. Have the cluster's DNS forward
# example.test to the service quorate-discover. See docs/discovery.md.
apiVersion: v1
kind: Service
metadata:
  name: quorate-discover
spec:
  selector: {app.kubernetes.io/name: quorate-discover}
  ports:
    - {name: dns, port: 53, targetPort: 8600, protocol: UDP}
    - {name: dns-tcp, port: 53, targetPort: 8600, protocol: TCP}
    - {name: http, port: 8601}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: quorate-discover
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: quorate-discover}
  template:
    metadata:
      labels: {app.kubernetes.io/name: quorate-discover}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: discover
          image: quorate:latest
          imagePullPolicy: IfNotPresent
          args:
            - discover
            - --endpoints=http://quorate:2379
            - --zone=example.test
            - --listen-dns=0.0.0.0:8600
            - --listen-http=0.0.0.0:8601
            # It outlives the container, but not the pod. A new pod is ready once it has the services.
            - --state-file=/state/services
            # All queries come from the cluster's few DNS servers.
            - --rate-limit=0
          readinessProbe:
            httpGet: {path: /health, port: 8601}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: state, mountPath: /state}
      volumes:
        - name: state
          emptyDir: {}
---
# A service of yours, with a second container that registers it.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 3
  selector:
    matchLabels: {app.kubernetes.io/name: web}
  template:
    metadata:
      labels: {app.kubernetes.io/name: web}
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: web
          image: nginxinc/nginx-unprivileged
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          # Both containers are stopped at once. This one serves until clients have seen the withdrawal.
          lifecycle:
            preStop: {sleep: {seconds: 6}}
        - name: register
          image: quorate:latest
          imagePullPolicy: IfNotPresent
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          args:
            - register
            - web.example.test
            - "[$(POD_IP)]:8080"
            - --endpoints=http://quorate:2379
            - --check=/
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
