# A chart with a database is installed, upgraded without losing its rows, and removed.
helm=(--wait --timeout "${PATIENCE}s")
page() { kubectl exec deployment/shop-web -c main -- wget -qO- 127.0.0.1/cgi-bin/page; }
helm install shop "$STEPS/chart" "${helm[@]}" >/dev/null
eventually is 'Shop: revision-1' page
helm upgrade shop "$STEPS/chart" --set title=Store "${helm[@]}" >/dev/null
eventually is 'Store: revision-1 revision-2' page
helm uninstall shop "${helm[@]}" >/dev/null
eventually is '' kubectl get pods -o name
