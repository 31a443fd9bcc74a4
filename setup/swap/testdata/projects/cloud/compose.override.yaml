services:
  db:
    ports: ["127.0.0.1:${DB_PORT:-5432}:5432"]
    environment:
      PGDATESTYLE: German
