set -e
if [ ! -e /one/pg/PG_VERSION ]; then
    initdb --no-sync --data-checksums --locale=C -U postgres -D /one/pg --waldir /two/wal --wal-segsize 1
fi
sh /counters.sh &
# The checkpoints recycle the WAL, so that a copy of one volume soon does not match a later copy of the other.
{
    until psql -c "create table if not exists numbers (n int primary key, pad text); create extension if not exists amcheck"; do usleep 300000; done
    while :; do
        echo "insert into numbers select coalesce(max(n), 0) + 1, repeat(md5(random()::text), 50) from numbers;"
        [ $((RANDOM % 20)) != 0 ] || echo "select from pg_switch_wal(); checkpoint;"
        usleep 20000
    done | psql -q >/dev/null
} &
exec postgres -D /one/pg -c listen_addresses=127.0.0.1 -c unix_socket_directories= -c jit=off -c log_checkpoints=off -c min_wal_size=2MB \
    -c max_wal_size=8MB -c recovery_init_sync_method=syncfs
