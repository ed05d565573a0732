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
kind: ServiceAccount
metadata:
  name: slotcore
  labels:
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
    cluster-enabled yes
    cluster-node-timeout 5000
    cluster-discovery dns:slotcore-nodes
    cluster-discovery-replicas 1
    cluster-discovery-resize yes
    shutdown-on-sigterm failover
  zones: ""
  cluster-node.sh: |
    #!/bin/sh
    # Starts a node of a cluster, with the settings that depend on its pod and its host.
    set -eu
    set -- /etc/slotcore/slotcore.conf --cluster-discovery-host "$HOST_NAME"
    while read -r host zone; do
        if [ "$host" = "$HOST_NAME" ]; then ZONE=${ZONE:-$zone}; fi
    done </etc/slotcore/zones
    if [ -n "${ZONE:-}" ]; then set -- "$@" --availability-zone "$ZONE"; fi
    if [ -n "${EXTERNAL_ADDRESS:-}" ]; then
        case $EXTERNAL_ADDRESS in
            *:*) set -- "$@" --cluster-announce-client-ipv6 "$EXTERNAL_ADDRESS" ;;
            *) set -- "$@" --cluster-announce-client-ipv4 "$EXTERNAL_ADDRESS" ;;
        esac
        port=$((EXTERNAL_FIRST_PORT + ${POD_NAME##*-}))
        set -- "$@" "--cluster-announce-client${SLOTCORE_TLS_PORT:+-tls}-port" "$port"
    fi
    exec slotcore "$@"
---
# A pod that stops reads the size of its StatefulSet, to tell a restart from a removal.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: slotcore
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: node
rules:
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    resourceNames: [slotcore]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: slotcore
  labels:
    app.kubernetes.io/name: slotcore
    app.kubernetes.io/instance: "slotcore"
    app.kubernetes.io/component: node
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: slotcore }
subjects:
  - { kind: ServiceAccount, name: slotcore }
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
    - { name: client, port: 6379, targetPort: client }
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
    slotcore/mode: cluster
    slotcore/replicas-per-shard: "1"
spec:
  serviceName: slotcore-nodes
  replicas: 6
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
        checksum/config: 6e62d80f142e9a4eef963056fee4a13563000cf335ddd5471bd4145ccfce93e5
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
      automountServiceAccountToken: true
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: slotcore
      terminationGracePeriodSeconds: 660
      containers:
        - name: node
          image: "slotcore:0.17.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          command: [sh, /etc/slotcore/cluster-node.sh]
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
            - { name: HOST_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: ZONE, valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } } }
          ports:
            - { name: client, containerPort: 6379 }
            - { name: bus, containerPort: 16379 }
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
                # Gives the node's slots away if the StatefulSet shrinks. Otherwise SIGTERM makes a primary hand over.
                command: [slotcore, leave, --statefulset, slotcore, --timeout, "600"]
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
