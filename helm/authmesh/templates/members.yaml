{{- $members := include "authmesh.embeddedMembers" . | fromJsonArray }}
{{- if $members }}
{{- $name := printf "%s-members" (include "authmesh.fullname" .) }}
{{- $variables := include "authmesh.memberVariables" . | fromJson }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labels" . | nindent 4 }}
data:
  {{- toYaml $variables | nindent 2 }}
{{- range $members }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .patch }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "authmesh.labels" $ | nindent 4 }}
data:
  patch.yaml: |
    spec:
      template:
        metadata:
          # The network policies and the gossip Service select this label.
          labels:
            {{- include "authmesh.memberLabel" $ | nindent 12 }}
          annotations:
            checksum/authmesh-member: {{ omit $variables "AUTHMESH_CLUSTER_EXISTING" | toJson | sha256sum | quote }}
        spec:
          containers:
            - name: {{ .container | quote }}
              env:
                - name: AUTHMESH_CLUSTER_NODE
                  valueFrom: {fieldRef: {fieldPath: metadata.name}}
                - name: POD_IP
                  valueFrom: {fieldRef: {fieldPath: status.podIP}}
                - name: AUTHMESH_GOSSIP_ADVERTISE
                  value: {{ include "authmesh.advertise" (dict "root" $ "ipVariable" "POD_IP") | quote }}
                {{- /* A patch with `envFrom` would replace the container's own list. A move to another Redis sets EXISTING for a while. */}}
                {{- range append (keys $variables) "AUTHMESH_CLUSTER_EXISTING" | uniq | sortAlpha }}
                - name: {{ . }}
                  valueFrom: {configMapKeyRef: {name: {{ $name }}, key: {{ . }}, optional: {{ ne . "AUTHMESH_CLUSTER_NAME" }}}}
                {{- end }}
              volumeMounts:
                - name: authmesh-member-secrets
                  mountPath: /run/secrets/authmesh
                  readOnly: true
                {{- if $.Values.snapshot.enabled }}
                - name: authmesh-member-state
                  mountPath: /var/lib/authmesh
                {{- end }}
          volumes:
            - name: authmesh-member-secrets
              projected:
                # The container's user is unknown, and an fsGroup would change the owner of the pod's other volumes.
                defaultMode: 0444
                sources:
                  {{- include "authmesh.memberSecrets" $ | nindent 18 }}
            {{- if $.Values.snapshot.enabled }}
            - name: authmesh-member-state
              emptyDir:
                sizeLimit: {{ $.Values.snapshot.size }}
            {{- end }}
{{- end }}
{{- end }}
