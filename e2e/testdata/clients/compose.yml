# The server has its own certificate, and trusts the upper half of the network. Only guest is in the lower half.
services:
  db:
    image: postgres:18
    command: postgres -c ssl=on -c hba_file=/files/pg_hba.conf -c ssl_cert_file=/files/server.crt -c ssl_key_file=/files/server.key
    environment: {POSTGRES_PASSWORD: secret}
    volumes: ["data:/var/lib/postgresql", "./files:/files:ro"]
  app: &client
    image: postgres:18
    init: true
    command: sleep infinity
    environment: {PGHOST: db, PGUSER: postgres, PGSSLROOTCERT: /files/ca.crt}
    volumes: ["./files:/files:ro"]
  guest:
    <<: *client
    networks: {default: {ipv4_address: "${SUBNET}.10"}}
networks:
  default:
    ipam: {config: [{subnet: "${SUBNET}.0/24", ip_range: "${SUBNET}.128/25", gateway: "${SUBNET}.1"}]}
volumes:
  data:
