# The application runs in the test's process. Its container only gives it a place in the project's network.
services:
  app:
    image: application
    entrypoint: [sleep, infinity]
    stop_signal: SIGKILL
    restart: unless-stopped
  db:
    image: postgres:18
    environment:
      POSTGRES_USER: feeds
      POSTGRES_PASSWORD: hunter2
    volumes:
      - feeds:/var/lib/postgresql
    restart: unless-stopped
volumes:
  feeds:
