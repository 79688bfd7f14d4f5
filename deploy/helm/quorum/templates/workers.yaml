{{- /*
StatefulSets, because a worker keeps its partitions by its name, and Kubernetes never runs two pods of one name. With a
Deployment, two executors of one account could run at once, and would keep replacing each other.
*/}}
{{- range $name, $worker := include "quorum.workers" . | fromJson }}
{{- $fullName := print $.Release.Name "-" $name }}
{{- if gt (len $fullName) 52 }}{{ fail (printf "%s is longer than the 52 characters of a StatefulSet's name; shorten it" $fullName) }}{{ end }}
{{- $login := print $.Release.Name "-kafka-" $worker.user }}
{{- $container := include "quorum.container" (dict "root" $ "worker" $worker) }}
{{- $read := dict }}
{{- range $worker.reads }}{{ $_ := set $read . (get $.Values.files .) }}{{ end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $fullName }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "quorum.labels" $ | nindent 4 }}
  annotations: {{ $worker.serviceAccount | default dict | toJson }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $fullName }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "quorum.labels" $ | nindent 4 }}
  annotations:
    checkov.io/skip1: CKV_K8S_11=A CPU limit would delay orders, and a worker uses one core at most.
    checkov.io/skip2: CKV_K8S_15=The image is pinned by digest, and a restart must not depend on the registry.
    checkov.io/skip3: CKV_K8S_35=Quorum reads keys from its environment, and removes them from its logs.
    {{- if not $worker.args }}
    checkov.io/skip4: CKV_K8S_8=This pod only waits for `kubectl exec`.
    checkov.io/skip5: CKV_K8S_9=This pod serves nothing.
    {{- end }}
spec:
  replicas: {{ ternary $worker.replicas 0 $.Values.running }}
  serviceName: {{ $.Release.Name }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "quorum.labels" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $name }}
  template:
    metadata:
      labels: {{- include "quorum.labels" $ | nindent 8 }}
        app.kubernetes.io/component: {{ $name }}
      annotations:
        checksum/files: {{ toJson $read | sha256sum }} # restarts the pod if a file that it has read changes
        {{- if $worker.args }}
        prometheus.io/scrape: "true"
        prometheus.io/port: "9100"
        {{- end }}
    spec:
      serviceAccountName: {{ $fullName }}
      automountServiceAccountToken: false
      enableServiceLinks: false # a Service quorum-kafka would set QUORUM_KAFKA_PORT, which is not a setting
      imagePullSecrets: {{ toJson $.Values.imagePullSecrets }}
      # A worker saves its books' state on SIGTERM, and gives each part 20 s.
      terminationGracePeriodSeconds: {{ empty $worker.args | ternary 1 60 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      {{- if and $worker.trusts $worker.reads }}
      initContainers:
        - name: trust
          args: [strategy, trust{{ range $worker.reads }}, {{ print "/books/" . | quote }}{{ end }}]
          env:
            - {name: QUORUM_TRUST_DIR, value: /trusted/code}
          {{- $container | nindent 10 }}
      {{- end }}
      containers:
        - name: quorum
          {{- if $worker.args }}
          args: {{ concat (list "ops" "worker") $worker.args (list "--worker" "$(POD)" "--metrics-host" "0.0.0.0" "--metrics-port" "9100") | toJson }}
          ports:
            - {name: metrics, containerPort: 9100}
          startupProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 60}
          # Never /readyz: a desk that reads a long journal is not ready, and a restart would make it start over.
          livenessProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 20, timeoutSeconds: 10}
          readinessProbe: {httpGet: {path: /readyz, port: metrics}, timeoutSeconds: 5}
          {{- else }}
          command: [sleep, infinity]
          {{- end }}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            {{- if $worker.trusts }}
            - {name: QUORUM_TRUST_DIR, value: /trusted/code}
            {{- end }}
            {{- include "quorum.kafka" (dict "kafka" $.Values.kafka "login" $login) | nindent 12 }}
            {{- range $variable, $value := $worker.env }}
            - {name: {{ $variable }}, value: {{ quote $value }}}
            {{- end }}
          {{- with $worker.envSecret }}
          envFrom:
            - secretRef: {name: {{ . }}}
          {{- end }}
          {{- $container | nindent 10 }}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: books, configMap: {name: {{ $.Release.Name }}-books}}
        {{- with $.Values.kafka.caSecret }}
        - {name: kafka-ca, secret: {secretName: {{ . }}, items: [{key: ca.crt, path: ca.crt}]}}
        {{- end }}
        {{- if eq $.Values.kafka.security "ssl" }}
        - {name: kafka-client, secret: {secretName: {{ $login }}}}
        {{- end }}
  {{- if $worker.trusts }}
  # The digests outlive the pod: a desk needs a book's old files to reach the new ones.
  volumeClaimTemplates:
    - metadata: {name: trusted}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 1Gi}}
        {{- with $.Values.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
  {{- end }}
{{- end }}
