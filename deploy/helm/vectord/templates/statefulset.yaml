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
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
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
            - name: VECTORD_CLUSTER_SECRET
              valueFrom:
                secretKeyRef:
                  name: {{ include "vectord.secret" . }}
                  key: cluster-secret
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
              command: [vectord, cluster, status, --url, "http://127.0.0.1:6333"]
            periodSeconds: 3
            timeoutSeconds: 5
            failureThreshold: 1200
          # Fails until the node has its copies, which holds up a rolling update, and while the node
          # reaches no leader. The nodes find each other without it: see the service for peers.
          readinessProbe:
            httpGet: {path: /servingz, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 2
          livenessProbe:
            httpGet: {path: /livez, port: http}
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
      volumes:
        - name: tmp
          emptyDir: {}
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
