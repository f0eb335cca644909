apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: caxton
spec:
  replicas: 3
  serviceName: caxton
  # After a long stop a node becomes ready only together with a majority.
  podManagementPolicy: Parallel
  # Time for a restarted node to catch up with the control group before an update stops the next one.
  minReadySeconds: 15
  selector:
    matchLabels: {app.kubernetes.io/name: caxton}
  template:
    metadata:
      labels: {app.kubernetes.io/name: caxton}
    spec:
      automountServiceAccountToken: false
      # Kubernetes would add a variable CAXTON_… for each Service of such a name, and the node reads these as settings.
      enableServiceLinks: false
      # Longer than shutdown_grace.
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # The default opens every file to the group at each start, and the node refuses such keys.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: caxton}
      containers:
        - name: caxton
          image: localhost/caxton:0.3.0
          args: [node, start, --config, /etc/caxton/node.yaml]
          env:
            - name: CAXTON_NODE_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            - name: CAXTON_MESH_ADVERTISE
              value: $(POD_IP):7946
          ports:
            - {name: api, containerPort: 8443, protocol: TCP}
            - {name: mesh, containerPort: 7946, protocol: UDP}
          # Up to ten minutes for the verification of a large store.
          startupProbe:
            httpGet: {path: /health/live, port: api, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /health/live, port: api, scheme: HTTPS}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /health/ready, port: api, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            # Includes the compiler process (compile.address_space_max).
            limits: {memory: 6Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/caxton}
            - {name: config, mountPath: /etc/caxton, readOnly: true}
            - {name: ca, mountPath: /run/caxton/ca, readOnly: true}
            - {name: data-key, mountPath: /run/caxton/data, readOnly: true}
            - {name: secrets-key, mountPath: /run/caxton/secrets, readOnly: true}
            - {name: join, mountPath: /run/caxton/join, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: config
          configMap: {name: caxton}
        - name: ca
          secret: {secretName: caxton-ca, defaultMode: 0440}
        - name: data-key
          secret: {secretName: caxton-data, defaultMode: 0440}
        - name: secrets-key
          secret: {secretName: caxton-secrets, defaultMode: 0440}
        # Exists only while nodes join.
        - name: join
          secret: {secretName: caxton-join, defaultMode: 0440, optional: true}
        - name: tmp
          emptyDir: {sizeLimit: 1Gi}
  volumeClaimTemplates:
    # Keep found.yaml the same.
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          # For 30 messages a second in the cluster, whose audit events are kept for a year: docs/operating/sizing.md.
          requests: {storage: 100Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: caxton
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: caxton}
