# What every step may use. A step is a bash script that runs on the workstation, in a Kubernetes namespace of its name.
#
# The rig provides the programs `on NODE LINE` (a line of shell as root) and `docker-on NODE ARGUMENTS`, and the variables
# NODES (their names, managers first) and PATIENCE (the seconds that one wait may take). With CLEAN_UP set,
# a step that passed deletes its pods.
#
# `is`, `has` and `refuses` report a mismatch and continue. `eventually`, and any command that fails, end the step.
set -Eeuo pipefail
read -r A B _ <<<"$NODES"
export HELM_NAMESPACE=$STEP
failures=0
trap '[ $BASH_SUBSHELL != 0 ] || echo "FAILED at line $LINENO ${BASH_LINENO[*]}: $BASH_COMMAND" >&2' ERR
trap finish EXIT

kubectl() { command kubectl --namespace "$STEP" "$@"; }
create() { kubectl create --validate=false -f - >/dev/null; }
ready() { kubectl wait --timeout="${PATIENCE}s" --for=condition=Ready "${@/#/pod/}" >/dev/null; }
rolled_out() { kubectl rollout status --timeout="${PATIENCE}s" "$1" >/dev/null; }
# reaches OBJECT PATH VALUE
reaches() { kubectl wait --timeout="${PATIENCE}s" --for="jsonpath={$2}=$3" "$1" >/dev/null; }
field() { kubectl get "$1" -o "jsonpath={$2}"; }
address() { field "node/$1" '.status.addresses[?(@.type=="InternalIP")].address'; }
# inside POD LINE
inside() { kubectl exec "$1" -c main -- sh -ec "$2"; }

# identities NAMESPACE: what never changes about its objects, the nodes and the volumes.
identities() {
    kubectl --namespace "$1" get nodes,pods,services,secrets,persistentvolumeclaims,persistentvolumes -o \
        'jsonpath={range .items[*]}{.kind} {.metadata.name} {.spec.podCIDR}{.spec.clusterIP}{.spec.volumeName} {.metadata.uid}{"\n"}{end}'
}

# pod NAME NODE [FIELDS OF THE CONTAINER] [FIELDS OF THE POD]. Its label `app` is its name up to the first hyphen.
pod() {
    cat <<END
---
apiVersion: v1
kind: Pod
metadata: {name: $1, labels: {app: ${1%%-*}}}
spec: {nodeName: $2, containers: [{name: main, image: "tools:1", ${3:-}}], ${4:-}}
END
}

# service NAME APP [FIELDS] [FIELDS OF THE PORT]
service() {
    cat <<END
---
apiVersion: v1
kind: Service
metadata: {name: $1}
spec: {selector: {app: $2}, ports: [{name: http, targetPort: 80, ${4:-port: 80}}], ${3:-}}
END
}

# is TEXT COMMAND: it succeeds and prints this.
is() { observe is "$@" || report; }
# has PATTERN COMMAND: it succeeds, and a line of its output matches.
has() { observe has "$@" || report; }
# refuses PATTERN COMMAND: it fails, and a line of its output or errors matches.
refuses() { observe refuses "$@" || report; }

# eventually is|has|refuses ...
eventually() {
    local deadline=$((SECONDS + PATIENCE)) pause=1
    until observe "$@"; do
        [ $SECONDS -lt $deadline ] || { report; exit 1; }
        sleep $((pause < 4 ? pause++ : pause))
    done
}

observe() {
    local kind=$1 expected=$2 output status=0
    shift 2
    output=$("$@" 2>stderr) || status=$?
    seen="$*"$'\n'"  expected: $kind $expected"$'\n'"  status $status: ${output:0:2000} $(head -c 2000 stderr)"
    case $kind in
    is) [ $status = 0 ] && [ "$output" = "$expected" ] ;;
    has) [ $status = 0 ] && grep -Eq -- "$expected" <<<"$output" ;;
    refuses) [ $status != 0 ] && grep -Eq -- "$expected" - stderr <<<"$output" ;;
    esac
}

report() {
    echo "FAILED at line ${BASH_LINENO[1]}: $seen"
    failures=$((failures + 1))
}

finish() {
    if [ $? = 0 ] && [ $failures = 0 ]; then
        [ -z "${CLEAN_UP:-}" ] || [ "$STEP" = before-loss ] ||
            kubectl delete --wait=false --all deployments,statefulsets,daemonsets,pods >/dev/null
        return
    fi
    trap - ERR
    set +e
    kubectl --request-timeout=20s get pods,services,persistentvolumeclaims -o wide
    kubectl --request-timeout=20s events --types=Warning | tail -n 15 | cut -c-500
    exit 1
}

# The API server may still be starting, and a pod needs the account that a controller creates.
eventually has created command kubectl create namespace "$STEP"
kubectl wait --timeout="${PATIENCE}s" --for=create serviceaccount/default >/dev/null
