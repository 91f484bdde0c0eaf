# The tutorial in containers (docs/start/quickstart.md): docker compose up --build --detach --wait
#
# All of them share the network of nginx, so every address is that of the tutorial, and only port 8080 is published. The login
# server gives a token to everyone who asks: not for production.
name: authmesh-tutorial
services:
  nginx:
    image: nginx:1.29
    ports: ["127.0.0.1:8080:8080"]
    volumes: ["./docs/snippets/nginx.conf:/etc/nginx/templates/default.conf.template:ro"]
    # The image fills these into the placeholders of the template.
    environment: { LISTEN: "8080", AUTHMESH: "127.0.0.1:8400", UPSTREAM: "127.0.0.1:3000" }

  redis:
    image: redis:7.4
    network_mode: service:nginx
    command: [redis-server, --port, "6390", --save, ""]
    healthcheck: { test: [CMD, redis-cli, -p, "6390", ping], interval: 1s, retries: 30 }

  authmesh:
    build:
      context: .
      dockerfile_inline: |
        FROM rust:1.94-slim-bookworm AS build
        WORKDIR /authmesh
        COPY . .
        RUN cargo install --locked --path crates/authmesh-server --root /built
        FROM debian:bookworm-slim
        RUN apt-get update && apt-get install -y --no-install-recommends curl redis-tools && rm -rf /var/lib/apt/lists/*
        COPY --from=build /built/bin/authmesh /usr/local/bin/authmesh
        WORKDIR /tutorial
        ENTRYPOINT ["authmesh"]
    network_mode: service:nginx
    depends_on: { redis: { condition: service_healthy } }
    command: [serve, --dev, --nodes, "3", --redis, "redis://127.0.0.1:6390"]
    environment: { AUTHMESH_ADMIN_TOKEN: only-for-this-tutorial }
    healthcheck: { test: [CMD, curl, -fs, "http://127.0.0.1:8400/readyz"], interval: 1s, retries: 60 }

  service:
    image: node:22-slim
    network_mode: service:nginx
    volumes: ["./docs/tutorial/service.mjs:/service.mjs:ro"]
    command: [node, /service.mjs]
    environment: { AUTHMESH_ADMIN_TOKEN: only-for-this-tutorial }
