{{- if eq .Values.workload.kind "Sidecar" }}
{{- /* A strategic merge patch. The node is a native sidecar: it starts before the pod's own containers, and ends after them. Nothing in it
concerns those: no fsGroup, which would change the owner of their volumes, and no NetworkPolicy, which would close their ports. */}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "authmesh.fullname" . }}-sidecar
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labels" . | nindent 4 }}
data:
  patch.yaml: |
    spec:
      template:
        metadata:
          labels:
            {{- include "authmesh.memberLabel" . | nindent 12 }}
          annotations:
            checksum/authmesh-config: {{ include "authmesh.restartChecksum" . }}
        spec:
          initContainers:
            - restartPolicy: Always
              {{- include "authmesh.container" . | nindent 14 }}
            # Removes the container of an earlier patch first. Otherwise, its variables, ports and mounts would be merged in.
            - name: authmesh
              $patch: delete
          volumes:
            {{- include "authmesh.volumes" . | nindent 12 }}
{{- end }}
