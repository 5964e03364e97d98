FROM runtime
COPY . /app
