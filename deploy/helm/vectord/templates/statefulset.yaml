apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "vectord.name" . }}
  labels: {{- include "vectord.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "vectord.name" . }}-peers
  # Start all nodes at once, because no node can work before a majority runs. Updates still restart
  # one node after the other.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels: {{- include "vectord.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "vectord.labels" . | nindent 8 }}
      annotations:
        # Nodes read their keys only when they start, so a new value here restarts them.
        checksum/secret: {{ include "vectord.secretChecksum" . | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      # Kubernetes would add variables such as VECTORD_PORT, and vectord refuses settings that it does not know.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add .Values.stopDelaySeconds .Values.terminationGracePeriodSeconds }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      {{- if ne .Values.antiAffinity "none" }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "hard" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: {{ .Values.antiAffinityTopologyKey }}
              labelSelector:
                matchLabels: {{- include "vectord.selector" . | nindent 18 }}
          {{- else if eq .Values.antiAffinity "soft" }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ .Values.antiAffinityTopologyKey }}
                labelSelector:
                  matchLabels: {{- include "vectord.selector" . | nindent 20 }}
          {{- else }}
          {{- fail "antiAffinity is hard, soft or none" }}
          {{- end }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: vectord
          image: "{{ .Values.image.repository }}:{{ default .Chart.AppVersion .Values.image.tag }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [start-node]
          {{- with .Values.extraArgs }}
          args: {{- toYaml . | nindent 12 }}
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: CLUSTER_NODES
              value: {{ include "vectord.nodes" . | quote }}
            - name: CLUSTER_SELF
              value: $(POD_NAME).{{ include "vectord.name" . }}-peers
            - name: CLUSTER_BEGIN
              value: {{ .Values.cluster.begin | quote }}
            - name: VECTORD_CLUSTER_NAME
              value: {{ .Values.cluster.name | quote }}
            - name: VECTORD_API_KEY
              valueFrom:
                secretKeyRef:
                  name: {{ include "vectord.secret" . }}
                  key: api-key
            - name: VECTORD_ALT_API_KEY
              valueFrom:
                secretKeyRef:
                  name: {{ include "vectord.secret" . }}
                  key: alt-api-key
                  optional: true
            {{- if .Values.cluster.certificateSecret }}
            - {name: VECTORD_CLUSTER_CA, value: /etc/vectord/cluster/ca.crt}
            - {name: VECTORD_CLUSTER_CERT, value: /etc/vectord/cluster/tls.crt}
            - {name: VECTORD_CLUSTER_KEY, value: /etc/vectord/cluster/tls.key}
            {{- else }}
            - name: VECTORD_CLUSTER_SECRET
              valueFrom:
                secretKeyRef:
                  name: {{ include "vectord.secret" . }}
                  key: cluster-secret
            {{- end }}
            {{- if .Values.tls.secret }}
            - {name: VECTORD_TLS_CERT, value: /etc/vectord/tls/tls.crt}
            - {name: VECTORD_TLS_KEY, value: /etc/vectord/tls/tls.key}
            # Commands in the pod call the node by a name in its certificate, and trust its issuer.
            - name: VECTORD_URL
              value: https://$(CLUSTER_SELF):6333
            - {name: SSL_CERT_DIR, value: /etc/vectord/tls}
            {{- end }}
            {{- with .Values.model.name }}
            - name: VECTORD_EMBED_MODEL
              value: {{ . | quote }}
            {{- end }}
            {{- if .Values.model.url }}
            {{- if not (and .Values.model.name .Values.model.dimensions) }}
            {{- fail "model.url needs model.name and model.dimensions" }}
            {{- end }}
            - name: VECTORD_EMBED_URL
              value: {{ .Values.model.url | quote }}
            - name: VECTORD_EMBED_DIM
              value: {{ .Values.model.dimensions | int | quote }}
            - name: VECTORD_EMBED_KEY
              valueFrom:
                secretKeyRef:
                  name: {{ include "vectord.secret" . }}
                  key: embed-key
                  optional: true
            {{- end }}
            # Downloaded models go to the volume, so that a restart needs no network.
            - {name: XDG_CACHE_HOME, value: /data/cache}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: http, containerPort: 6333}
            - {name: grpc, containerPort: 6334}
            - {name: tcp, containerPort: 6335}
            - {name: cluster, containerPort: 6336}
          # Succeeds once the node has joined the cluster and knows a leader.
          startupProbe:
            exec:
              command: [vectord, cluster, status]
            periodSeconds: 3
            timeoutSeconds: 5
            failureThreshold: 1200
          # Fails until the node has its copies, which holds up a rolling update, and while the node
          # reaches no leader. The nodes find each other without it: see the service for peers.
          readinessProbe:
            httpGet: {path: /servingz, port: http, scheme: {{ include "vectord.scheme" . | upper }}}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 2
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: {{ include "vectord.scheme" . | upper }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Keeps serving until the load balancers have learned that the pod stops.
          lifecycle:
            preStop:
              exec:
                command: [sleep, {{ .Values.stopDelaySeconds | quote }}]
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.tls.secret }}
            - {name: tls, mountPath: /etc/vectord/tls, readOnly: true}
            {{- end }}
            {{- if .Values.cluster.certificateSecret }}
            - {name: cluster-tls, mountPath: /etc/vectord/cluster, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        {{- with .Values.tls.secret }}
        - name: tls
          secret: {secretName: {{ . | quote }}, defaultMode: 0440}
        {{- end }}
        {{- with .Values.cluster.certificateSecret }}
        - name: cluster-tls
          secret: {secretName: {{ . | quote }}, defaultMode: 0440}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels: {{- include "vectord.selector" . | nindent 10 }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
