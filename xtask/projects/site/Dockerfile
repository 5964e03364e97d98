FROM debian-essential
RUN --mount=source=debs,target=/debs \
    echo 'deb [trusted=yes] copy:/debs ./' >/etc/apt/sources.list \
    && apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends python3-pip \
    && apt-get clean
WORKDIR /app
COPY requirements.txt .
RUN --mount=source=wheels,target=/wheels \
    pip install --break-system-packages --no-index --find-links /wheels -r requirements.txt
COPY app.py .
RUN python3 -m compileall .
CMD ["python3", "app.py"]
