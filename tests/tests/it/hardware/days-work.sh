# The page is the shared file, then the file in the volume.
shows() {
    for _ in $(seq 120); do
        page=$(curl -s --max-time 20 "http://localhost:$PORT/src/page" "http://localhost:$PORT/data/row" | xargs)
        [ "$page" = "$1" ] && return
        sleep 1
    done
    echo "the page is '$page', not '$1'" >&2
    return 1
}

mkdir -p shop/src
cd shop
echo first >src/page
cat >compose.yaml <<END
services:
  web:
    image: box
    command: sh -c 'trap "echo stopped >>/data/stops; exit" TERM; httpd -f -h / & wait'
    restart: always
    ports: ["$PORT:80"]
    volumes: ["./src:/src", "data:/data"]
volumes: {data: {}}
END
rmachine use dev
docker import ~/root.tar box
docker compose up --detach
docker exec shop-web-1 sh -c 'echo old >/data/row'
shows 'first old'

rmachine stop dev
echo second >src/page
rmachine start dev
shows 'second old'

rmachine snapshot dev --name early
docker exec shop-web-1 sh -c 'echo new >/data/row'
shows 'second new'
rmachine restore --restart dev early
shows 'second old'
