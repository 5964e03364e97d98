apiVersion: v2
name: shop
description: A web server and a database, both made of busybox
version: 1.0.0
