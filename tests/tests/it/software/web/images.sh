# Packs stand-ins for the example's images into the working directory: images.sh DEBIAN-ROOT
mkdir -p root/usr/bin
cp "$(command -v busybox)" root/usr/bin/wget
tar -cf debian.tar --numeric-owner --exclude=gconv --exclude='perl*' --exclude=dpkg \
    -C "$1" . -C "$PWD/root" ./usr/bin/wget -C "$PWD/api" ./api.py

# The loader and the C library.
ldd "$(command -v prometheus)" | grep -o '/[^ ]*' | xargs cp --parents -t root
for program in traefik prometheus; do
    strip -o "root/usr/bin/$program" "$(command -v $program)"
    tar -cf "$program.tar" -C root .
    rm "root/usr/bin/$program"
done
