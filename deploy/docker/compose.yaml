# A master, a worker and a gateway with TLS, on one machine. Needs Docker Engine 26 or later.
# See docs/guide/install.md.
#
#   make -C ../.. image && docker load -i ../../.bin/forebay-image.tar
#   docker compose up -d
#   docker compose run --rm cli admin report

name: forebay

x-service: &service
  image: forebay:local
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  depends_on:
    certs: {condition: service_completed_successfully}

services:
  # Creates the CA on the first start, and renews the certificates on each.
  certs:
    <<: *service
    depends_on: {}
    entrypoint: [sh, -ec]
    command:
      - |
        test -e /ca/ca.crt || forebay auth init /ca
        forebay auth cert --ca /ca --out /certs master/m1 worker/w1 admin/ops
        forebay auth cert --ca /ca --out /certs gateway/g1 --hosts localhost,127.0.0.1,gateway
    volumes: ["ca:/ca", "certs:/certs"]

  # Each of the other services sees only its own certificate.
  master:
    <<: *service
    restart: unless-stopped
    command: [master]
    environment:
      FOREBAY_CERTS: /certs/master/m1
      FOREBAY_MASTER_ID: m1
      FOREBAY_MASTER_ADDRESS: ":19998"
      FOREBAY_MASTER_ADVERTISE: master
      FOREBAY_MASTER_ROOT_URI: /srv/forebay
    volumes:
      - {type: volume, source: certs, target: /certs/master/m1, read_only: true, volume: {subpath: master/m1}}
      - master:/var/lib/forebay
      - under:/srv/forebay

  worker:
    <<: *service
    restart: unless-stopped
    command: [worker, --master, "master:19998"]
    stop_grace_period: 6m # longer than worker.drain.timeout
    environment:
      FOREBAY_CERTS: /certs/worker/w1
      FOREBAY_WORKER_ADDRESS: ":29999"
      FOREBAY_WORKER_ADVERTISE: worker
      FOREBAY_WORKER_TIERS: SSD:/var/lib/forebay/cache:${CACHE_SIZE:-10GiB}
    volumes:
      - {type: volume, source: certs, target: /certs/worker/w1, read_only: true, volume: {subpath: worker/w1}}
      - worker:/var/lib/forebay
      - under:/srv/forebay

  gateway:
    <<: *service
    restart: unless-stopped
    command: [gateway, --master, "master:19998"]
    environment:
      FOREBAY_CERTS: /certs/gateway/g1
      FOREBAY_GATEWAY_S3_ADDRESS: ":20008"
      FOREBAY_GATEWAY_REST_ADDRESS: ":20009"
      FOREBAY_GATEWAY_TLS_CERT: /certs/gateway/g1/tls.crt
      FOREBAY_GATEWAY_TLS_KEY: /certs/gateway/g1/tls.key
    ports: ["127.0.0.1:20008:20008", "127.0.0.1:20009:20009"]
    volumes:
      - {type: volume, source: certs, target: /certs/gateway/g1, read_only: true, volume: {subpath: gateway/g1}}

  # The forebay command, as an admin.
  cli:
    <<: *service
    profiles: [cli]
    environment:
      FOREBAY_CERTS: /certs/admin/ops
      FOREBAY_MASTERS: master:19998
    volumes:
      - {type: volume, source: certs, target: /certs/admin/ops, read_only: true, volume: {subpath: admin/ops}}

volumes:
  ca:
  certs:
  master:
  worker:
  under:
