# The projects in the share at /mnt: how they are created, and the work in each. Every work checks its result.
set -euo pipefail
export HOME=/tmp PATH=/usr/lib/postgresql/17/bin:/usr/bin PGHOST=/tmp PGUSER=postgres PGDATA=/mnt/pgbench
export npm_config_{audit,fund,update_notifier}=false npm_config_offline=true

# Each work runs once here, which leaves the caches that a project in daily use has.
create_projects() {
    local name
    for name in npm git pytest pgbench; do
        mkdir "/mnt/$name"
        cd "/mnt/$name"
        "create_$name" >/dev/null
        timed "$name" >/dev/null
    done
    as_postgres pg_ctl --silent stop
}

# Prints the microseconds that a work takes.
timed() {
    cd "/mnt/$1"
    local -i began=${EPOCHREALTIME/./}
    "run_$1" >&2
    echo $((${EPOCHREALTIME/./} - began))
}

# 20 packages of 30 modules.
create_npm() {
    local -i package module
    mkdir -p package/lib
    for package in {1..20}; do
        echo "{\"name\": \"part$package\", \"version\": \"1.0.0\"}" >package/package.json
        for module in {1..30}; do
            printf "exports.value%d = $package * $module;\n" {1..100} >"package/lib/$module.js"
        done
        tar -czf "part$package.tgz" package
    done
    rm -r package
    echo '{}' >package.json
    npm install ./*.tgz
}

run_npm() {
    npm ci >/dev/null
    test -s node_modules/part20/lib/30.js
}

# 20,000 files in 500 directories.
create_git() {
    local file
    mkdir -p {1..20}/{1..25}
    for file in {1..20}/{1..25}/{1..40}.c; do
        echo "// ${file##*/}" >"$file"
    done
    git init --quiet --initial-branch main
    git add .
    git -c user.name=bench -c user.email=bench@localhost commit --message 'Add the files'
    echo changed >1/1/1.c
}

run_git() {
    test "$(git status --short)" = ' M 1/1/1.c'
}

# 40 modules with a test each. pytest itself is in the project, as it is with a virtual environment.
create_pytest() {
    local -i module
    mkdir app tests
    cp -a /usr/lib/python3/dist-packages .packages
    for module in {1..40}; do
        echo "VALUE: int = $module" >"app/part$module.py"
        printf '%s\n' "from app.part$module import VALUE" 'def test_value() -> None:' "    assert VALUE == $module" \
            >"tests/test_part$module.py"
    done
}

run_pytest() {
    [[ $(PYTHONPATH=.packages python3 -m pytest --quiet tests) == *'40 passed'* ]]
}

create_pgbench() {
    chown postgres: .
    as_postgres initdb --auth trust --no-sync --set jit=off --set listen_addresses= --set unix_socket_directories=/tmp
    start_postgres
    pgbench --initialize --quiet 2>&1
}

run_pgbench() {
    pgbench --no-vacuum --client 2 --transactions 150 >/dev/null
}

start_postgres() {
    as_postgres pg_ctl --silent --log /tmp/postgres.log start
}

as_postgres() {
    setpriv --reuid postgres --regid postgres --clear-groups "$@"
}
