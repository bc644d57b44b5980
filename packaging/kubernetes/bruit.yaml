# Three durable voters with a map and a log, which discover each other through a headless service:
#
#     kubectl create secret generic bruit --from-literal=key="$(openssl rand -base64 32)"
#     kubectl apply --filename packaging/kubernetes/bruit.yaml
#     kubectl exec bruit-0 -- bruit lock nightly -- echo hello
#
# After a change of the ConfigMap, run `kubectl rollout restart statefulset bruit`.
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
apiVersion: v1
kind: ConfigMap
metadata:
  name: bruit
  labels: {app: bruit}
data:
  agent.conf: |
    edition = 2
    seeds = bruit
    http = 0.0.0.0:9100
    quorum = bruit-0, bruit-1, bruit-2
    data_dir = /var/lib/bruit/data
    readiness = quorum
    map = config
    log = events keep_bytes=256MiB
---
# A node drain takes one voter at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: bruit
  labels: {app: bruit}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: bruit}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: bruit
  labels: {app: bruit}
spec:
  serviceName: bruit
  replicas: 3
  # The first start needs every voter, and no pod is ready without a quorum, so they must start together.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: bruit}
  template:
    metadata:
      labels: {app: bruit}
    spec:
      # The service's variables would begin with BRUIT_.
      enableServiceLinks: false
      # The agent allows 10 s for leaving, and 10 s for stopping.
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: bruit}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # By default, every mount makes all files group-writable again, including keys and identities.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: bruit
          image: bruit
          imagePullPolicy: IfNotPresent
          # The pod name is stable, so a restarted member replaces its previous run.
          args: [agent, --node, $(POD_NAME)]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: BRUIT_KEY_FILE, value: /etc/bruit-key/key}
            - {name: BRUIT_CONFIG, value: /etc/bruit/agent.conf}
          ports:
            - {name: gossip-udp, containerPort: 18946, protocol: UDP}
            - {name: gossip-tcp, containerPort: 18946, protocol: TCP}
            - {name: http, containerPort: 9100}
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 5
          # Opening a large data_dir takes time.
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          resources:
            requests: {cpu: 10m, memory: 64Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/bruit, readOnly: true}
            - {name: key, mountPath: /etc/bruit-key, readOnly: true}
            - {name: data, mountPath: /var/lib/bruit}
      volumes:
        - name: key
          secret: {secretName: bruit, defaultMode: 0440}
        - name: config
          configMap: {name: bruit}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
