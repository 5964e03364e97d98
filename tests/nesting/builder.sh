# A builder of buildx's driver docker-container, whose cache is exported and imported.
if [ -d buildkit ]; then target=buildkitd; else target=builder; fi
# buildx tries to pull the image first, which fails at once with this name.
image=localhost:1/builder
docker build -q -t $image --target $target .
docker buildx create --name own --driver docker-container --driver-opt image=$image --bootstrap
await_health buildx_buildkit_own0

mkdir project
cp root.tar project
printf '%s\n' 'FROM scratch' 'ADD root.tar /' 'RUN --network=none cat /proc/sys/kernel/random/uuid >/id' >project/Dockerfile
docker buildx build --builder own --cache-to type=local,dest=cache --load -t first project
docker buildx prune --builder own -af
docker buildx build --builder own --cache-from type=local,src=cache -o second project
docker run --rm first cat /id | cmp - second/id
docker buildx rm own
