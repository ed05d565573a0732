# Written by tools/kubernetes-manifests from the chart. It needs a Secret named slotcore with the key password.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: slotcore-node
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: node
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: slotcore
      app.kubernetes.io/instance: "slotcore"
      app.kubernetes.io/component: node
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: slotcore-node
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: node
data:
  slotcore.conf: |
    dir /data
    cores 1
    appendonly yes
    repl-diskless-sync-delay 0
    repl-backlog-size 32mb
    metrics-port 9121
    metrics-bind * -::*
    maxmemory 375809638
    cluster-node-timeout 5000
    group-name default.slotcore
    group-members dns:slotcore-nodes
    group-port 6380
    group-sentinel-port 26379
---
# The address for clients.
apiVersion: v1
kind: Service
metadata:
  name: slotcore
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: client
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: node
  ports:
    - { name: client, port: 6379, targetPort: primary }
    - { name: sentinel, port: 26379, targetPort: sentinel }
---
# The addresses of all nodes, ready or not: for discovery, and for Prometheus.
apiVersion: v1
kind: Service
metadata:
  name: slotcore-nodes
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: node
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: node
  ports:
    - { name: client, port: 6379, targetPort: client }
    - { name: metrics, port: 9121, targetPort: metrics }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: slotcore
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: node
  annotations:
    slotcore/mode: group
    slotcore/replicas-per-shard: "2"
    slotcore/group-name: "default.slotcore"
spec:
  serviceName: slotcore-nodes
  replicas: 3
  # A node is not ready without the others, so they must start together. Updates still go pod by pod.
  podManagementPolicy: Parallel
  minReadySeconds: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: slotcore
      app.kubernetes.io/instance: "slotcore"
      app.kubernetes.io/component: node
  template:
    metadata:
      labels:
        app.kubernetes.io/component: node
        app.kubernetes.io/instance: slotcore
        app.kubernetes.io/name: slotcore
      annotations:
        checksum/config: d3d04ea888ea0149ac1e30c796841357f4f728ccf9fc3f4b1a9567fec6b6408c
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: node
                  app.kubernetes.io/instance: slotcore
                  app.kubernetes.io/name: slotcore
              topologyKey: kubernetes.io/hostname
            weight: 100
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: node
                  app.kubernetes.io/instance: slotcore
                  app.kubernetes.io/name: slotcore
              topologyKey: topology.kubernetes.io/zone
            weight: 100
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 60
      containers:
        - name: node
          image: "slotcore:0.17.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          command: [slotcore, /etc/slotcore/slotcore.conf]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: SLOTCORE_PASSWORD_FILE, value: /auth/password }
            # For redis-cli in `kubectl exec`.
            - name: REDISCLI_AUTH
              valueFrom:
                secretKeyRef:
                  name: "slotcore"
                  key: "password"
          ports:
            - { name: client, containerPort: 6379 }
            - { name: bus, containerPort: 16379 }
            - { name: primary, containerPort: 6380 }
            - { name: sentinel, containerPort: 26379 }
            - { name: metrics, containerPort: 9121 }
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 60
          lifecycle:
            preStop:
              exec:
                # The Service stops sending new clients here meanwhile. Then SIGTERM makes a primary hand over.
                command: [sleep, "2"]
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 250m
              memory: 512Mi
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: config, mountPath: /etc/slotcore, readOnly: true }
            - { name: password, mountPath: /auth, readOnly: true }
      volumes:
        - name: config
          configMap: { name: slotcore-node }
        - name: password
          secret:
            secretName: "slotcore"
            items: [{ key: "password", path: password }]
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: "8Gi" } }
