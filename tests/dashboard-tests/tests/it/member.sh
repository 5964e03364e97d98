# Starts the named daemons of a cluster member with the settings that rmachine gives them.
# Needs TLS (a directory), ID, ADDRESS and PEERS.
start_kvd() {
    for side in ETCD ETCD_PEER; do
        export ${side}_CERT_FILE="$TLS/cert.pem" ${side}_KEY_FILE="$TLS/key.pem" \
            ${side}_TRUSTED_CA_FILE="$TLS/ca.pem" ${side}_CLIENT_CERT_AUTH=true
    done
    setsid -f kvd --name "$(hostname)" --data-dir kv --initial-cluster "$PEERS" --max-txn-ops 4000 \
        --listen-peer-urls https://0.0.0.0:2380 --initial-advertise-peer-urls "https://$ADDRESS:2380" \
        --listen-client-urls https://0.0.0.0:2379 --advertise-client-urls "https://$ADDRESS:2379"
}

start_fleetd() {
    export UNITS_SOCKET="$PWD/host/run/units.sock" UNITS_JOURNAL="$PWD/host/log/journal"
    cat > fleet.conf <<END
machine_id = $ID
public_ip = $ADDRESS
metadata = region=us
listen = /run/fleet.sock,0.0.0.0:49153
etcd_servers = https://$ADDRESS:2379
etcd_request_timeout = 5
etcd_cafile = $TLS/ca.pem
etcd_certfile = $TLS/cert.pem
etcd_keyfile = $TLS/key.pem
tls_ca_file = $TLS/ca.pem
tls_cert_file = $TLS/cert.pem
tls_key_file = $TLS/key.pem
authority_key_file = $TLS/ca-key.pem
unit_manager = hostos
units_socket = $UNITS_SOCKET
units_directory = $PWD/fleet
END
    setsid -f hostos-units --below "$PWD/host"
    DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1 setsid -f fleetd --config fleet.conf
}

for daemon; do "start_$daemon" >>log 2>&1; done
