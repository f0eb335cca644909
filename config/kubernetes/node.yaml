# The settings that all nodes share; config/node.yaml explains them. Name and address are set in nodes.yaml.
node:
  mode: production
  # A folder inside the volume, because Kubernetes opens the volume's own to the group.
  data: /var/lib/caxton/node
api:
  listen: 0.0.0.0:8443
mesh:
  listen: 0.0.0.0:7946
  join: caxton-0.caxton:7946,caxton-1.caxton:7946,caxton-2.caxton:7946
  token_file: /run/caxton/join/token
security:
  ca_passphrase_file: /run/caxton/ca/passphrase
encryption:
  key_file: /run/caxton/data/key
secrets:
  key_file: /run/caxton/secrets/key
log:
  format: json
