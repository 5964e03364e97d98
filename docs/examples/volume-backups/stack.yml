# Backs up the volumes of every node with restic. docs/guides/backups.md explains it.
version: "3.9"
services:
  restic:
    image: ${RESTIC_IMAGE:-restic/restic:0.18.0}
    entrypoint: [sh, /restic.sh]
    hostname: "{{.Node.Hostname}}"
    init: true
    environment:
      REPOSITORY: ${REPOSITORY:?set it to s3:https://HOST/BUCKET/PREFIX}
      INTERVAL: ${INTERVAL:-43200}
    configs:
      - { source: script, target: /restic.sh }
    secrets: [restic-password, restic-credentials]
    volumes:
      - /var/lib/docker/volumes:/volumes
    networks: [host]
    deploy:
      mode: global
      restart_policy: { delay: 5m }
configs:
  script: { file: restic.sh }
secrets:
  restic-password: { external: true }
  restic-credentials: { external: true }
networks:
  host: { external: true, name: host }
