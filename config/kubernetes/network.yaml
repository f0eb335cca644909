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
# Servers on other ports than 443, such as databases, collectors and audit receivers, need further egress rules.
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
    # HTTPS, for models, tools, identity providers, S3 and key services. Link-local addresses have the machine's credentials.
    - to:
        - ipBlock:
            cidr: 0.0.0.0/0
            except: [169.254.0.0/16]
      ports:
        - {port: 443, protocol: TCP}
