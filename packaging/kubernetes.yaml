# A cluster of three pods. Only the image has to be filled in; README.md beside this file says how to go on.
apiVersion: v1
kind: Service
metadata: {name: peer}
spec:
  clusterIP: None # headless: it gives each pod a name, such as peer-0.peer
  publishNotReadyAddresses: true # the pods must find each other before any is ready
  selector: {app: peer}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: peer}
spec:
  maxUnavailable: 1 # of three: the other two are the majority
  selector:
    matchLabels: {app: peer}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: peer}
spec:
  replicas: 3
  serviceName: peer
  podManagementPolicy: Parallel # none is ready before a majority runs
  selector:
    matchLabels: {app: peer}
  template:
    metadata:
      labels: {app: peer}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "4783"}
    spec:
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: peer}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: peer
          image: registry.acme.example/peer:1
          env:
            - {name: PEER_CLUSTER, value: acme}
            - {name: PEER_JOIN, value: "peer-0.peer,peer-1.peer,peer-2.peer"} # also with more pods
            - {name: PEER_SECRET_FILE, value: /run/secrets/peer/cluster}
            - {name: PEER_METRICS_LISTEN, value: ":4783"}
          ports:
            - {name: metrics, containerPort: 4783}
          resources: {requests: {cpu: 200m, memory: 256Mi}} # without, busy neighbours delay heartbeats
          livenessProbe: # the node does not hang; a lack of quorum restarts nobody
            exec: {command: [/usr/bin/peer, wait-ready, --live, --timeout, 8s]}
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe: # this pod has quorum and its final role
            exec: {command: [/usr/bin/peer, wait-ready, --quorum, --timeout, 8s]}
            timeoutSeconds: 10
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/peer}
            - {name: secret, mountPath: /run/secrets/peer, readOnly: true}
      volumes:
        - name: secret
          secret: {secretName: peer, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 4Gi}}
