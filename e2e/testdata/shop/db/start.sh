set -e
cd /var/lib/postgresql
test -e seed.txt
if [ ! -e "$PGDATA/PG_VERSION" ]; then
    echo "$POSTGRES_PASSWORD" >password
    initdb --no-sync --locale=C -U postgres --pwfile password -D "$PGDATA"
    echo "host all all all password" >>"$PGDATA/pg_hba.conf"
fi
exec postgres -c 'listen_addresses=*' -c unix_socket_directories= -c jit=off
