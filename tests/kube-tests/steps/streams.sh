# logs, exec, attach, cp, port-forward and debug.
{
    pod web "$B" "command: [sh, -c, 'echo out; echo err >&2; printf \"%020000d\\n\" 7; exec serve']"
    pod reader "$B" 'command: [sh, -c, "read -r line; echo got $line; sleep 2"], stdin: true, stdinOnce: true' 'restartPolicy: Never'
} | create
ready web reader
lengths() { kubectl logs web | awk '{ print length }' | sort -n | xargs; }
eventually is '3 3 20000' lengths
has '^20[0-9-]+T[0-9:.]+Z out$' kubectl logs web --timestamps

is out inside web 'echo out; echo err >&2'
refuses 'exit code 3' inside web 'exit 3'
is 5 kubectl exec -i web -- wc -c <<<four
refuses 'not found|no such file' kubectl exec web -- /no/such/program
# `script` gives kubectl a terminal.
has '^31 97' script -qec "stty rows 31 cols 97; kubectl -n $STEP exec -it web -- sh -c 'until stty size 2>&1 | grep 97; do sleep 1; done'" /dev/null < <(sleep "$PATIENCE")
is 'got hello' kubectl attach -qi reader <<<hello

head -c 3000000 /dev/urandom >sent
is "$(md5sum <sent)" kubectl exec -i web -- md5sum <sent
kubectl cp sent web:/www/file
kubectl cp web:www/file copied
is '' cmp sent copied

kubectl port-forward pod/web :80 >forwarding &
eventually has 127.0.0.1 cat forwarding
port=$(grep -om1 '127.0.0.1:[0-9]*' forwarding)
has '^web 127.0.0.1' curl -fsS -m "$PATIENCE" "http://$port/cgi-bin/who"
curl -fsS -m "$PATIENCE" -o forwarded "http://$port/file"
is '' cmp sent forwarded

kubectl debug -q web --profile=general --image=tools:1 --target=main -c debugger -- pidof httpd
eventually has '^[0-9]+' kubectl logs web -c debugger
