FROM busybox
COPY serve /bin/
COPY who /www/cgi-bin/
CMD ["serve"]
