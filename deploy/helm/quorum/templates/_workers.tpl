{{/* All pods by name, as JSON: their values, plus `user`, `replicas`, `args`, and the files that they read at startup. */}}
{{- define "quorum.workers" -}}
{{- $code := list }}
{{- range $name, $_ := .Values.files }}
  {{- if hasSuffix ".py" $name }}{{ $code = append $code $name }}{{ end }}
{{- end }}
{{- $all := dict "operator" (dict "user" "operator" "replicas" 1 "trusts" true "serviceAccount" .Values.operatorServiceAccount) }}
{{- range $role, $values := .Values.roles }}
  {{- $worker := dict "args" (list $role) }}
  {{- if has $role (list "sequencer" "strategy" "gateway") }}
    {{- $worker = dict "args" (list $role) "reads" $code "trusts" true }}
  {{- else if eq $role "desk" }}
    {{- $worker = dict "args" (list $role "--processes" "1") }}
  {{- else if eq $role "archiver" }}
    {{- $worker = dict "args" (list $role "--lake" $.Values.lake) }}
  {{- else if eq $role "alerts" }}
    {{- $worker = dict "args" (list $role "/books/alerts.yaml") "reads" (list "alerts.yaml") }}
  {{- end }}
  {{- if $values.replicas }}{{ $_ := set $all $role (merge $worker (dict "user" $role) $values) }}{{ end }}
{{- end }}
{{- range $feed, $values := .Values.feeds }}
  {{- $args := list "feed" $feed "--feeds" "/books/feeds.yaml" }}
  {{- $_ := set $all (print "feed-" $feed) (merge (dict "replicas" 1 "args" $args "reads" (list "feeds.yaml")) $values) }}
{{- end }}
{{- range .Values.realAccounts }}
  {{- $name := print "real-" .book "-" .venue }}
  {{- if hasKey $all $name }}{{ fail (printf "realAccounts lists %s at %s twice; keep one" .book .venue) }}{{ end }}
  {{- $args := list "executor" (printf "/books/%s.yaml" .book) "--venue" .venue "--confirm" .book }}
  {{- if .keyCannotWithdraw }}{{ $args = append $args "--key-cannot-withdraw" }}{{ end }}
  {{- $_ := set $all $name (merge (dict "user" "venue" "replicas" 1 "args" $args "reads" (list (print .book ".yaml"))) .) }}
{{- end }}
{{- range $name, $worker := $all }}
  {{- range $worker.reads }}
    {{- if not (hasKey $.Values.files .) }}{{ fail (printf "%s needs %s; add it to `files`" $name .) }}{{ end }}
  {{- end }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{- define "quorum.labels" -}}
app.kubernetes.io/name: quorum
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{/* What a pod's containers have in common. Takes `root` and `worker`. */}}
{{- define "quorum.container" -}}
image: {{ .root.Values.image }}
resources: {{ .worker.resources | default .root.Values.resources | toJson }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
volumeMounts:
  - {name: tmp, mountPath: /tmp}
  - {name: books, mountPath: /books, readOnly: true}
  {{- if .worker.trusts }}
  - {name: trusted, mountPath: /trusted}
  {{- end }}
  {{- if .root.Values.kafka.caSecret }}
  - {name: kafka-ca, mountPath: /kafka/ca, readOnly: true}
  {{- end }}
  {{- if eq .root.Values.kafka.security "ssl" }}
  - {name: kafka-client, mountPath: /kafka/client, readOnly: true}
  {{- end }}
{{- end }}

{{/* Kafka's settings. Takes `kafka` and `login`, the name of the role's Secret. */}}
{{- define "quorum.kafka" -}}
- {name: QUORUM_KAFKA_BOOTSTRAP, value: {{ quote .kafka.bootstrap }}}
- {name: QUORUM_KAFKA_NAMESPACE, value: {{ quote .kafka.namespace }}}
- {name: QUORUM_KAFKA_SECURITY, value: {{ .kafka.security }}}
{{- range $name, $value := pick .kafka "oauthUrl" "oauthScope" "oauthExtensions" "awsRegion" "replicas" "retentionDays" "maxMessageBytes" }}
{{- if $value }}
- {name: QUORUM_KAFKA_{{ snakecase $name | upper }}, value: {{ kindIs "string" $value | ternary $value (int $value) | quote }}}
{{- end }}
{{- end }}
{{- if .kafka.caSecret }}
- {name: QUORUM_KAFKA_CA_FILE, value: /kafka/ca/ca.crt}
{{- end }}
{{- if eq .kafka.security "ssl" }}
- {name: QUORUM_KAFKA_CERTIFICATE_FILE, value: /kafka/client/tls.crt}
- {name: QUORUM_KAFKA_KEY_FILE, value: /kafka/client/tls.key}
{{- else if hasPrefix "sasl" .kafka.security }}
- {name: QUORUM_KAFKA_SASL_MECHANISM, value: {{ .kafka.saslMechanism }}}
{{- if ne .kafka.saslMechanism "AWS_MSK_IAM" }}
- {name: QUORUM_KAFKA_USERNAME, valueFrom: {secretKeyRef: {name: {{ .login }}, key: username}}}
- {name: QUORUM_KAFKA_PASSWORD, valueFrom: {secretKeyRef: {name: {{ .login }}, key: password}}}
{{- end }}
{{- end }}
{{- end }}
