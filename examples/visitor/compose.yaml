# The site that Shoal's labs check from outside the cluster. hack/tools/visitor.sh builds the root file system of its image.
# WEB_REPLICAS and WORKER_HOST, the node of php-fpm, come from .env.
name: visitor

x-debian: &debian
  image: shoal.local/visitor:lab
  pull_policy: never
  user: "1000"
  restart: always

services:
  web:
    <<: *debian
    command: [nginx, -e, stderr, -c, /app/nginx.conf]
    volumes: ["./nginx.conf:/app/nginx.conf:ro"]
    deploy: {replicas: "${WEB_REPLICAS}"}
    x-shoal: {url: "http://visitor.test", port: 8080}
  php:
    <<: *debian
    command: [php-fpm, -F, -y, /app/php-fpm.conf, -dextension=mysqlnd, -dextension=mysqli, -dextension=igbinary, -dextension=redis]
    volumes: ["./php-fpm.conf:/app/php-fpm.conf:ro", "./index.php:/app/index.php:ro"]
    x-shoal: {host: "${WORKER_HOST}"}
  db:
    <<: *debian
    command: [sh, /app/mariadb.sh]
    volumes: ["rows:/var/lib/mysql", "./mariadb.sh:/app/mariadb.sh:ro"]
  redis:
    <<: *debian
    command: [redis-server, --protected-mode, "no"]
    working_dir: /tmp

volumes:
  rows:
    x-shoal: {class: replicated, size: 128Mi}
