# Adds uploads and a nightly dump to compose.yaml. An update of web or php fails no request.
#
#   peer up -f compose.yaml -f compose.uploads.yaml
services:
  web:
    volumes: ["uploads:/srv/uploads:ro"]   # a reader rolls by default
    environment: {VERSION: "${VERSION:-1}"}
  php:
    volumes: ["uploads:/srv/uploads"]
    environment: {VERSION: "${VERSION:-1}"}
    x-shoal: {rolling: true}               # the old and the new pod may both store uploads
  dump:
    image: shoal.local/visitor:lab
    pull_policy: never
    user: "1000"
    command: [sh, /app/dump.sh]
    environment: {TZ: Europe/Berlin, VERSION: "${VERSION:-1}"}
    volumes: ["uploads:/srv/uploads:ro", "dumps:/srv/dumps", "./dump.sh:/app/dump.sh:ro"]
    depends_on: [web, php, db]
    x-shoal: {schedule: "${DUMP_SCHEDULE:-0 3 * * *}"}

volumes:
  uploads:
  dumps:
