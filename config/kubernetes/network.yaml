# Gives each node a name, such as caxton-0.caxton.
apiVersion: v1
kind: Service
metadata:
  name: caxton
spec:
  clusterIP: None
  # Nodes have to find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: caxton
  ports:
    - {name: api, port: 8443, protocol: TCP}
    - {name: mesh, port: 7946, protocol: UDP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: deny-by-default
spec:
  podSelector: {}
  policyTypes: [Ingress, Egress]
---
# Models, tools, HTTP requests of agents, collectors, audit receivers and identity providers need further egress rules.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: caxton
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: caxton}
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: caxton}
      ports:
        - {port: 7946, protocol: UDP}
    - from:
        - namespaceSelector:
            matchLabels: {caxton-client: "true"}
      ports:
        - {port: 8443, protocol: TCP}
  egress:
    - to:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: caxton}
      ports:
        - {port: 7946, protocol: UDP}
    - to:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: kube-system}
          podSelector:
            matchLabels: {k8s-app: kube-dns}
      ports:
        - {port: 53, protocol: UDP}
        - {port: 53, protocol: TCP}
