# Founds the cluster in the volume of caxton-0, once, before the StatefulSet exists. It takes over the claim by its name.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-caxton-0
  namespace: caxton
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 100Gi}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: caxton-found
  namespace: caxton
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: caxton
          image: localhost/caxton:0.3.0
          # Also writes the first operator's context into the volume, where `kubectl exec caxton-0` finds it.
          args:
            - cluster
            - init
            - --trust-domain=caxton.internal
            - --node=caxton-0
            - --host=caxton-0.caxton.caxton.svc
            - --server=https://127.0.0.1:8443
            - --data=/var/lib/caxton/node
            - --passphrase-file=/run/caxton/ca/passphrase
          env:
            - {name: CAXTON_ENCRYPTION_KEY_FILE, value: /run/caxton/data/key}
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/caxton}
            - {name: ca, mountPath: /run/caxton/ca, readOnly: true}
            - {name: data-key, mountPath: /run/caxton/data, readOnly: true}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-caxton-0}
        - name: ca
          secret: {secretName: caxton-ca, defaultMode: 0440}
        - name: data-key
          secret: {secretName: caxton-data, defaultMode: 0440}
