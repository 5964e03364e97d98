# Lets writers bypass the proxy, which would hide a second primary.
version: "3.8"
services:
  patroni:
    ports:
      - { target: 5432, published: 5433, mode: host }
