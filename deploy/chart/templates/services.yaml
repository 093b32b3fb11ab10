# Where clients begin. They then go to the leaders, by the names of the service below.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "weir.name" . }}
  {{- include "weir.metadata" . | nindent 2 }}
spec:
  selector: {{- include "weir.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 7400, targetPort: client}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "weir.name" . }}-nodes
  {{- include "weir.metadata" . | nindent 2 }}
spec:
  clusterIP: None
  # Nodes must find each other to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "weir.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 7400, targetPort: client}
    - {name: peer, port: 7401, targetPort: peer}
    - {name: admin, port: 7402, targetPort: admin}
