FROM postgres:18
COPY . /app
ENTRYPOINT ["bash", "/app/write-orders"]
