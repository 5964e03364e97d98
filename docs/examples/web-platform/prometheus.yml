global:
  scrape_interval: 10s

scrape_configs:
  # On all machines: the tasks of services with the label prometheus.port.
  - job_name: tasks
    dockerswarm_sd_configs:
      - { host: "unix:///var/run/docker.sock", role: tasks, refresh_interval: 10s }
    relabel_configs:
      - source_labels:
          - __meta_dockerswarm_task_state
          - __meta_dockerswarm_task_desired_state
          - __meta_dockerswarm_network_name
          - __meta_dockerswarm_service_label_prometheus_port
        regex: running;running;web_front;\d+
        action: keep
      - source_labels: [__address__, __meta_dockerswarm_service_label_prometheus_port]
        regex: (.+):\d+;(\d+)
        replacement: $1:$2
        target_label: __address__
      - { source_labels: [__meta_dockerswarm_service_name], target_label: name }
      - { source_labels: [__meta_dockerswarm_node_hostname], target_label: node }

  # On this machine: the containers with that label, such as Prometheus itself.
  - job_name: containers
    docker_sd_configs:
      - { host: "unix:///var/run/docker.sock", refresh_interval: 10s }
    relabel_configs:
      - source_labels: [__meta_docker_network_name, __meta_docker_container_label_prometheus_port]
        regex: web_front;\d+
        action: keep
      - source_labels: [__meta_docker_network_ip, __meta_docker_container_label_prometheus_port]
        separator: ":"
        target_label: __address__
      - { source_labels: [__meta_docker_container_name], regex: "/([^.]+).*", target_label: name }
