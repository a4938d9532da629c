# A daily backup of the cluster in kubernetes.yaml, which keeps the last seven on a volume. Set `image`, then run:
#   kubectl apply -f kubernetes-backup.yaml
#   kubectl create job --from=cronjob/quorate-backup quorate-first-backup
# For another schedule, also change the backup alerts in alerts.yml.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: quorate-backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    # It needs room for eight backups. Choose a storage class that outlives the servers' volumes.
    requests: {storage: 50Gi}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: quorate-backup
spec:
  schedule: "0 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 6
      # A job that hangs would keep the next from starting.
      activeDeadlineSeconds: 21600
      template:
        metadata:
          # Not the servers' label, or their Service and disruption budget would select this pod.
          labels: {app.kubernetes.io/name: quorate-backup}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 1000
            runAsGroup: 1000
            fsGroup: 1000
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: registry.example/quorate:0.7.0
              args: [backup, /backups, --keep, "7"]
              env:
                - name: NAMESPACE
                  valueFrom:
                    fieldRef: {fieldPath: metadata.namespace}
                - name: QUORATE_SERVER
                  value: >-
                    https://quorate-0.quorate-peers.$(NAMESPACE).svc:3000,
                    https://quorate-1.quorate-peers.$(NAMESPACE).svc:3000,
                    https://quorate-2.quorate-peers.$(NAMESPACE).svc:3000
                - {name: QUORATE_CA, value: /etc/quorate/tls/ca.crt}
                - name: QUORATE_TOKEN
                  valueFrom:
                    secretKeyRef: {name: quorate-admin, key: token}
              resources:
                requests: {cpu: 100m, memory: 768Mi}
                limits: {memory: 768Mi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: ca, mountPath: /etc/quorate/tls, readOnly: true}
                - {name: tmp, mountPath: /tmp}
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: quorate-backups}
            # Only the CA: the key would grant access to the Raft port.
            - name: ca
              secret:
                secretName: quorate-tls
                items: [{key: ca.crt, path: ca.crt}]
            # The native library is extracted here.
            - name: tmp
              emptyDir: {}
