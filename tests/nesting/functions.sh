# For the scripts beside this one. They run on the workstation, after `rmachine use`.
set -x

# Waits until a container's health check passes.
await_health() {
  for _ in $(seq 120); do
    case $(docker inspect -f '{{.State.Status}} {{.State.Health.Status}}' "$1") in
      'running healthy') return ;;
      running*) sleep 2 ;;
      *) break ;;
    esac
  done
  docker inspect -f '{{json .State}}' "$1" >&2
  docker logs --tail 40 "$1" >&2
  return 1
}
