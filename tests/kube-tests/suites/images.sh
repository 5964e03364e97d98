# Stand-ins for the images that outside suites pull from public registries. DOCKER_HOST names the engine that builds them.
export DOCKER_BUILDKIT=0

# small_root DEBIAN DIRECTORY PROGRAM...: busybox and these programs of a Debian root, with their libraries.
small_root() {
    local debian=$1 root=$2 program path library
    shift 2
    mkdir -p "$root"/{bin,etc,home,root,usr,var/run,www}
    mkdir -m 1777 "$root/tmp"
    ln -s ../bin "$root/usr/bin"
    for program in busybox "$@"; do
        path=$(chroot "$debian" /bin/sh -c "PATH=/usr/sbin:/usr/bin; realpath \$(command -v $program)")
        cp "$debian$path" "$root/bin/$program"
        for library in $(chroot "$debian" /usr/bin/ld.so --list "$path" | grep -o '/lib[^ ]*'); do
            install -D "$debian$(chroot "$debian" /bin/realpath "$library")" "$root$library"
        done
    done
    # Hard links, so that masking one program leaves the others.
    for program in $(chroot "$root" /bin/busybox --list); do
        [ -e "$root/bin/$program" ] || ln "$root/bin/busybox" "$root/bin/$program"
    done
    install -D -m 4755 "$debian/usr/bin/dash" "$root/setuid/sh"
    cp "$debian"/etc/{passwd,group} "$root/etc"
    echo hello >"$root/www/index.html"
}

# import_base DIRECTORY
import_base() { tar -C "$1" -c . | docker import -c 'ENV PATH=/bin' -c 'CMD ["sh"]' - base >/dev/null; }

# derive NAME [INSTRUCTION]...
derive() {
    printf '%s\n' 'FROM base' "${@:2}" | docker build -t "$1" - &>build.log || { cat build.log; return 1; }
}

REPORT_EFFECTIVE_UID='CMD ["/setuid/sh", "-pc", "while read -r key _ uid _; do [ $key != Uid: ] || echo Effective uid: $uid; done </proc/self/status"]'
