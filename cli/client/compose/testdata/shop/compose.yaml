services:
  web:
    build: .
    ports: ["8080:80"]
    environment:
      DATABASE_URL: postgres://shop:${PASSWORD:-example}@shop_db/shop
    volumes:
      - ./static:/srv/static:ro
      - ./uploads:/srv/uploads
    depends_on:
      migrate: {condition: service_completed_successfully}
      cache: {condition: service_started}
    networks: [default, storage]
  migrate:
    build: .
    command: migrate up
    depends_on:
      shop_db: {condition: service_healthy}
    networks: [storage]
  shop_db:
    image: postgres:18
    secrets: [password]
    volumes: ["rows:/var/lib/postgresql"]
    healthcheck: {test: pg_isready, interval: 5s}
    networks: [storage]
  cache:
    image: valkey/valkey:9
volumes:
  rows:
secrets:
  password: {file: password.txt}
networks:
  storage: {internal: true}
