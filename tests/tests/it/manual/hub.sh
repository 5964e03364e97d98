# Gives the registry on loopback its name, and pushes Debian's nginx to it, laid out as in the official image.
# It runs in private namespaces, in a directory with ca.pem and a busybox in root/: hub.sh HOST DEBIAN-ROOT
host=$1
debian=$2

echo "127.0.0.1 localhost $host" >hosts
echo "nameserver 127.0.0.1" >resolv.conf
mount --bind hosts /etc/hosts
mount --bind resolv.conf /etc/resolv.conf

files=$(chroot "$debian" ld.so --list /usr/sbin/nginx | grep -o '/[^ ]*' | sort -u)
chroot "$debian" tar -ch --hard-dereference /usr/sbin/nginx /usr/share/nginx/html /etc/passwd /etc/group $files | tar -x -C root
mkdir -p root/etc/nginx root/var/lib/nginx root/run
cat >root/etc/nginx/nginx.conf <<END
user www-data;
events {}
http {
    access_log /dev/stdout;
    server { listen 80; root /usr/share/nginx/html; }
}
END

digest() {
    echo "sha256:$(sha256sum <"$1" | cut -d ' ' -f 1)"
}

request() {
    curl -fsS --noproxy '*' --max-time 60 --cacert ca.pem "$@"
}

# Uploads a file, and prints its descriptor: upload FILE TYPE
upload() {
    location=$(request -X POST -w '%header{location}' "$repository/blobs/uploads/")
    request -T "$1" "$location&digest=$(digest "$1")"
    printf '{"mediaType": "%s", "digest": "%s", "size": %s}' "$oci.$2" "$(digest "$1")" "$(wc -c <"$1")"
}

repository=https://$host/v2/library/nginx
oci=application/vnd.oci.image
tar -cf layer.tar -C root .
gzip -1 --keep layer.tar
cat >config.json <<END
{
  "os": "linux",
  "architecture": "$(dpkg --print-architecture)",
  "config": {"Cmd": ["nginx", "-g", "daemon off;"], "Env": ["PATH=/usr/sbin:/bin"], "StopSignal": "SIGQUIT"},
  "rootfs": {"type": "layers", "diff_ids": ["$(digest layer.tar)"]}
}
END
config=$(upload config.json config.v1+json)
layer=$(upload layer.tar.gz layer.v1.tar+gzip)
request -T - -H "Content-Type: $oci.manifest.v1+json" "$repository/manifests/latest" <<END
{"schemaVersion": 2, "mediaType": "$oci.manifest.v1+json", "config": $config, "layers": [$layer]}
END
