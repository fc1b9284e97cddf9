# All Forebay servers and commands on this machine read this file, so every user must be able to
# read it. Do not put secrets in it. `forebay config keys` describes all keys, and
# `forebay config show --origin` prints their values.
#
# Without changes, this file describes a cluster on one machine that listens only on loopback:
#
#   systemctl enable --now forebay-master forebay-worker
#
# For a cluster of several machines, fill in the commented keys before the first start. Its servers
# also need certificates. See https://github.com/forebay/forebay/blob/main/docs/guide/install.md.

master:
  # id: m1
  # address: 10.0.0.1:19998
  # peers:
  #   - m1=10.0.0.1:19997/10.0.0.1:19998
  #   - m2=10.0.0.2:19997/10.0.0.2:19998
  #   - m3=10.0.0.3:19997/10.0.0.3:19998
  journal:
    # address: 10.0.0.1:19997
    dir: /var/lib/forebay/journal
  metadata:
    dir: /var/lib/forebay/metadata
  root:
    # The under store at /, which is used when the cluster is created. With several machines, it
    # must be a bucket, a directory that all of them share, or empty.
    uri: /var/lib/forebay/under

worker:
  # address: 10.0.1.1:29999
  # masters: [10.0.0.1:19998, 10.0.0.2:19998, 10.0.0.3:19998]
  dir: /var/lib/forebay/worker
  tiers:
    - {name: SSD, dir: /var/lib/forebay/cache, capacity: 10GiB}

# For commands, gateways, job workers and FUSE mounts.
# client:
#   masters: [10.0.0.1:19998, 10.0.0.2:19998, 10.0.0.3:19998]
