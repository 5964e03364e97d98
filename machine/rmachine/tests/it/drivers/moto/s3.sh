# Starts SeaweedFS with the bucket `backups`, and returns once that accepts objects. The arguments are the address of its S3
# port, 8333, and a new directory, which gets its pid. The access key is `operator`, and its secret `bucket-secret`.
mkdir "$2"
cd "$2"
echo '{"identities": [{"name": "operator", "actions": ["Admin", "Read", "Write", "List"],
    "credentials": [{"accessKey": "operator", "secretKey": "bucket-secret"}]}]}' > s3.json
# It has sockets with fixed names in /tmp, so it gets its own.
unshare --mount sh -ec 'exec 3< "$(command -v weed)"; mount --bind . /tmp; cd /tmp; exec /proc/self/fd/3 "$@"' sh \
    -logtostderr server -dir=. -ip=127.0.0.1 -master.telemetry=false -master.volumeSizeLimitMB=64 -volume.max=32 \
    -s3 -s3.config=s3.json -s3.ip.bind="$1" > log 2>&1 &
echo $! > pid
request() {
    curl -sf -m 10 --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 -u operator:bucket-secret \
        -H "x-amz-content-sha256: $(printf %s "$2" | sha256sum | cut -c -64)" -X PUT -d "$2" -H 'Content-Type: text/plain' "$1"
}
for _ in $(seq 120); do
    request "http://$1:8333/backups" '' || true
    if request "http://$1:8333/backups/ready" yes; then exit 0; fi
    sleep 1
done
tail log >&2
exit 1
