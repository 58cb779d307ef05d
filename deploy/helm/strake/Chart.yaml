apiVersion: v2
name: strake
description: CSI driver for Strake volumes, and optionally the Strake server
type: application
version: 0.32.0
appVersion: 0.32.0
kubeVersion: ">=1.27.0-0"
home: https://github.com/strakefs/strake
sources: [https://github.com/strakefs/strake]
keywords: [storage, csi, nfs, snapshots]
