FROM debian:13-slim
RUN apt-get update && apt-get install -y --no-install-recommends python3-aiohttp python3-redis wget
COPY api.py /
