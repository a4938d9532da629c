# Three servers with TLS and an admin token. Push the Dockerfile's image to your registry and set `image` below. Then,
# with NAMESPACE set to kubectl's current namespace, and your cluster's domain if it is not cluster.local:
#   ./make-certs.sh tls quorate "quorate.$NAMESPACE" "quorate.$NAMESPACE.svc" "quorate.$NAMESPACE.svc.cluster.local" "*.quorate-peers.$NAMESPACE.svc" "*.quorate-peers.$NAMESPACE.svc.cluster.local"
#   kubectl create secret generic quorate-tls --from-file=tls/tls.crt --from-file=tls/tls.key --from-file=tls/ca.crt
#   openssl rand -hex 24 | kubectl create secret generic quorate-admin --from-file=token=/dev/stdin
#   kubectl apply -f kubernetes.yaml
apiVersion: v1
kind: Service
metadata:
  name: quorate-peers
spec:
  clusterIP: None
  # Servers must find each other before any of them can be ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: quorate}
  ports:
    - {name: https, port: 3000}
    - {name: raft, port: 13000}
    - {name: clients, port: 23000}
---
apiVersion: v1
kind: Service
metadata:
  name: quorate
spec:
  selector: {app.kubernetes.io/name: quorate}
  ports:
    - {name: https, port: 3000}
    - {name: clients, port: 23000}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: quorate}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
spec:
  serviceName: quorate-peers
  replicas: 3
  # A single pod has no quorum, so an ordered start would wait forever. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {app.kubernetes.io/name: quorate}
  template:
    metadata:
      labels: {app.kubernetes.io/name: quorate}
    spec:
      automountServiceAccountToken: false
      # A Service named "client" or "raft" would otherwise set CLIENT_PORT or RAFT_PORT.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # Remove this to try Quorate on fewer than three nodes.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: quorate}
      # A preference, so that pods also start on nodes without zones. quorate status says whether it was met.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: quorate}
      containers:
        - name: quorate
          image: registry.example/quorate:0.7.0
          args: [serve]
          env:
            - name: NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            # Kubernetes 1.35 and later copy this label from the node. If it is missing, the server has no zone.
            - name: QUORATE_ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            - {name: HOST, value: $(NAME).quorate-peers.$(NAMESPACE).svc}
            - name: CLUSTER
              value: >-
                quorate-0=https://quorate-0.quorate-peers.$(NAMESPACE).svc:3000,
                quorate-1=https://quorate-1.quorate-peers.$(NAMESPACE).svc:3000,
                quorate-2=https://quorate-2.quorate-peers.$(NAMESPACE).svc:3000
            - {name: PORT, value: "3000"}
            # In an IPv6-only cluster, set LISTEN and CLIENT_LISTEN to "::".
            - {name: LISTEN, value: 0.0.0.0}
            - {name: CLIENT_PORT, value: "23000"}
            - {name: CLIENT_LISTEN, value: 0.0.0.0}
            - {name: DATA_DIR, value: /data/quorate}
            # Refuse writes while there is still room to delete and compact. Raise the quota, 512 MiB, with the volume.
            # With small records, keep it at most a quarter of the memory limit, because each key takes memory.
            - {name: QUORATE_COMPACTION_RESERVE, value: "true"}
            - {name: QUORATE_QUOTA_BYTES, value: "536870912"}
            - {name: HTTPS, value: "true"}
            - {name: TLS_CERT, value: /etc/quorate/tls/tls.crt}
            - {name: TLS_KEY, value: /etc/quorate/tls/tls.key}
            - {name: TLS_CA, value: /etc/quorate/tls/ca.crt}
            - name: ADMIN_TOKEN
              valueFrom:
                secretKeyRef: {name: quorate-admin, key: token}
            # Connections keep arriving until every node has removed the endpoint.
            - {name: SHUTDOWN_DELAY_MS, value: "5000"}
            # Keeps a day of history for quorate export --at, as far as the disk has room.
            - {name: QUORATE_HISTORY_RETENTION_MS, value: "86400000"}
            # The store lives outside the heap. The server sizes its caches by what this leaves of the memory limit.
            - {name: JAVA_OPTS, value: -Xmx512m}
          ports:
            - {name: https, containerPort: 3000}
            - {name: raft, containerPort: 13000}
            - {name: clients, containerPort: 23000}
          startupProbe:
            httpGet: {scheme: HTTPS, port: https, path: /_alive}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 90
          # Not /_ready: restarting the survivors does not bring back a quorum.
          livenessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /_alive}
            timeoutSeconds: 5
            failureThreshold: 6
          # Not /_health: one partition without a leader would remove every pod from the Service.
          readinessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /_ready}
            periodSeconds: 2
            timeoutSeconds: 5
          # No CPU limit, because throttling delays heartbeats.
          resources:
            requests: {cpu: 500m, memory: 2Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tls, mountPath: /etc/quorate/tls, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tls
          secret: {secretName: quorate-tls, defaultMode: 0440}
        # The native library is extracted here.
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
