services:
  web:
    image: localhost/busybox
    command: /bin/busybox httpd -f -h /etc
    ports: ["8080:80"]
    stop_grace_period: 0s
    deploy:
      replicas: 3
      restart_policy: { delay: 0s }
  # Serves files from memory at http://cache; the demo pulls no image.
  cache:
    image: localhost/busybox
    command: /bin/busybox httpd -f -h /dev/shm
    stop_grace_period: 0s
  notes:
    image: localhost/busybox
    command: /bin/busybox sleep 100000
    stop_grace_period: 0s
    volumes: ["notes:/notes"]
volumes:
  notes:
    labels: { rmachine.copies: "2", rmachine.size: 64M }
