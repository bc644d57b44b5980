# Three agents that discover each other through a headless service:
#
#     kubectl create secret generic bruit --from-literal=key="$(openssl rand -base64 32)"
#     kubectl apply --filename packaging/kubernetes/bruit.yaml
#     kubectl exec bruit-0 -- bruit members
#
# To embed bruit instead, use the service as the seed and the secret as the key, and set `http` for the readiness probe.

apiVersion: v1
kind: Service
metadata:
  name: bruit
  labels: {app: bruit}
spec:
  clusterIP: None
  # Pods must be able to join through each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: bruit}
  ports:
    - {name: gossip-udp, port: 18946, protocol: UDP}
    - {name: gossip-tcp, port: 18946, protocol: TCP}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: bruit
  labels: {app: bruit}
spec:
  serviceName: bruit
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: bruit}
  template:
    metadata:
      labels: {app: bruit}
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: bruit
          image: bruit
          imagePullPolicy: IfNotPresent
          # The pod name is stable, so a restarted member replaces its previous run.
          args: [agent, --node, $(POD_NAME), --join, bruit, --set, "http=0.0.0.0:9100"]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: BRUIT_KEY_FILE, value: /etc/bruit/key}
          ports:
            - {name: gossip-udp, containerPort: 18946, protocol: UDP}
            - {name: gossip-tcp, containerPort: 18946, protocol: TCP}
            - {name: http, containerPort: 9100}
          readinessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 5
          resources:
            requests: {cpu: 10m, memory: 16Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: key, mountPath: /etc/bruit, readOnly: true}
      volumes:
        - name: key
          secret: {secretName: bruit, defaultMode: 0440}
