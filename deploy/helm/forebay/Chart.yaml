apiVersion: v2
name: forebay
description: A distributed file system that caches data from slower storage, with a CSI driver
type: application
version: 0.1.0
appVersion: 0.1.0
kubeVersion: ">=1.27.0-0"
home: https://github.com/forebay/forebay
sources:
  - https://github.com/forebay/forebay
keywords: [storage, cache, file-system, csi]
