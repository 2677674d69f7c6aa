#!/usr/bin/env bash
# Prints the path of the image layer of the visitor's app (examples/visitor): Debian's nginx, php-fpm, MariaDB and Redis, with only the
# libraries that they link. The first call builds the layer in the cache. Needs root.
set -euo pipefail
cd "$(dirname "$0")/../.."
. hack/flags.sh

root=$(bash hack/tools/unpack.sh visitor busybox nginx php-fpm php-mysql php-redis mariadb-server-core redis-server)
layer=$root-$(sha256sum <hack/tools/visitor.sh | cut -c 1-12).tar
echo "$layer"
exec >&2
lock_cache visitor
if [ -e "$layer" ]; then
    exit 0
fi
cd "$root"
files=(bin/busybox usr/sbin/{nginx,mariadbd,php-fpm*} usr/bin/redis-server usr/lib/php/*/{mysqlnd,mysqli,igbinary,redis}.so)
loader=(lib/*/ld-linux*)
libraries=$(for file in "${files[@]}"; do chroot . "/${loader[0]}" --list "/$file"; done | grep -o '/[^ ]*' | cut -c 2- | sort -u)

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
# Symbolic links must be resolved inside the root.
# shellcheck disable=SC2086
chroot . busybox tar -ch "${files[@]}" $libraries etc/nginx/fastcgi_params usr/share/zoneinfo/UTC usr/share/m*/english | tar -x -C "$scratch"
cd "$scratch"
mv usr/sbin/php-fpm* usr/sbin/php-fpm
ln -s busybox bin/sh
install -d -m 1777 tmp run run/mysqld var/lib/{mysql,nginx} srv/{uploads,dumps}
tar -cf "$layer.new" -- *
mv "$layer.new" "$layer"
