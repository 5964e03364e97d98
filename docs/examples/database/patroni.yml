# Together they are the certificate's prefix, /service/db/.
namespace: /service
scope: db

etcd3:
  protocol: https
  cacert: /run/secrets/store
  cert: /run/secrets/store
  key: /run/secrets/store

restapi:
  listen: 0.0.0.0:8008

postgresql:
  listen: 0.0.0.0:5432
  bin_dir: /usr/lib/postgresql/17/bin
  data_dir: /var/lib/postgresql/data
  pgpass: /tmp/pgpass
  basebackup: { checkpoint: fast }
  parameters:
    unix_socket_directories: /tmp
    ssl: "on"
    ssl_cert_file: /tmp/tls.pem
    ssl_key_file: /tmp/tls.pem
  pg_hba:
    - local all postgres peer
    - hostssl all all all scram-sha-256
    - hostssl replication replicator all scram-sha-256

bootstrap:
  initdb: [data-checksums, locale: C.UTF-8]
  # Read at the first start only; later use `patronictl edit-config`.
  dcs:
    ttl: 20
    loop_wait: 3
    retry_timeout: 8
    # A commit waits for both standbys, or for one while the other is down.
    synchronous_mode: true
    synchronous_mode_strict: true
    synchronous_node_count: 2
    # Without the store the primary continues, as long as it reaches all members.
    failsafe_mode: true
    postgresql:
      use_pg_rewind: true
      parameters:
        wal_sender_timeout: 15s
        wal_receiver_timeout: 15s
