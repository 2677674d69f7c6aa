# The app of TestFromLaptopToApp. A lab reaches no registry, so every image is built from rootfs/, which the test fills with this machine's
# busybox, PostgreSQL and Redis.
services:
  web:
    build: {context: ., dockerfile: web/Dockerfile}
    ports: ["8080:8080"]
    environment: &database
      PGHOST: shop_db
      PGUSER: postgres
      PGPASSWORD: ${DB_PASSWORD}
    healthcheck:
      test: [CMD, wget, -qO-, "http://127.0.0.1:8080/version"]
      interval: 1s
    depends_on:
      migrate: {condition: service_completed_successfully}
      cache: {condition: service_healthy}
  migrate:
    build: {context: ., dockerfile: web/Dockerfile}
    command: [psql, -v, ON_ERROR_STOP=1, -c, "create table if not exists orders (id serial primary key)"]
    environment: *database
    depends_on:
      db: {condition: service_healthy}
  db:
    build: {context: ., dockerfile: db/Dockerfile}
    container_name: shop_db
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    volumes: ["data:/var/lib/postgresql"]
    healthcheck:
      test: [CMD-SHELL, "PGPASSWORD=$$POSTGRES_PASSWORD psql -h 127.0.0.1 -U postgres -c 'select 1'"]
      interval: 1s
    x-shoal: {host: c} # the volume is local, and the test kills host a
  cache:
    build: {context: ., dockerfile: cache/Dockerfile}
    healthcheck:
      test: [CMD, redis-cli, ping]
      interval: 1s
volumes:
  data:
