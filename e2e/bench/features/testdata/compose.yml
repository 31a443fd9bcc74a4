# Both projects begin with this file. The plain one takes one of the others as its override file.
services:
  db:
    image: postgres:18
    environment: {POSTGRES_PASSWORD: password-of-bench}
    volumes: ["data:/var/lib/postgresql"]
    shm_size: 256m
volumes:
  data:
networks:
  default: {name: "${NETWORK}", external: true}
