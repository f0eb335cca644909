# A cluster of three nodes. `install` applies this folder after it has founded the cluster; see docs/start/install.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: caxton
resources:
  - network.yaml
  - nodes.yaml
configMapGenerator:
  # The name contains a hash of the file, so a change restarts the nodes one after the other.
  - name: caxton
    files:
      - node.yaml
