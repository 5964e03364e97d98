FROM debian AS systemd
RUN rm /etc/systemd/system/*.wants/docker.* /etc/systemd/system/*.wants/containerd.*
ENV container=docker
STOPSIGNAL SIGRTMIN+3
HEALTHCHECK --interval=4s CMD ["systemctl", "is-active", "multi-user.target"]
CMD ["/usr/lib/systemd/systemd"]

FROM debian AS dind
COPY nested-dockerd /usr/local/bin/
VOLUME /var/lib/docker
HEALTHCHECK --start-period=4m --start-interval=5s CMD ["docker", "version"]
ENTRYPOINT ["nested-dockerd"]

# Debian has no buildkitd. With containerd's image store, dockerd's BuildKit has the same exporters.
FROM dind AS builder
COPY buildctl /usr/local/bin/
RUN mkdir -p /etc/docker && echo '{"features": {"containerd-snapshotter": true}}' >/etc/docker/daemon.json
# The shell discards the flags that buildx passes for buildkitd.
ENTRYPOINT ["sh", "-c", "exec nested-dockerd --bridge none --iptables=false", "sh"]

FROM debian AS buildkitd
COPY buildkit/buildkitd buildkit/buildctl /usr/local/bin/
ENV BUILDKIT_SETUP_CGROUPV2_ROOT=1
HEALTHCHECK --start-period=4m --start-interval=5s CMD ["buildctl", "debug", "workers"]
ENTRYPOINT ["buildkitd"]
