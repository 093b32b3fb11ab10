apiVersion: v2
name: weir
description: An admission cluster for worker fleets that call rate-limited APIs
version: 1.2.0
appVersion: 1.2.0
# For ordinals that start at 1, and the label that holds a pod's ordinal.
kubeVersion: ">=1.28.0-0"
