set -e
trap exit TERM
sqlite3 /one/notes.db "pragma journal_mode = wal; create table if not exists numbers (n integer primary key, pad blob)"
sh /counters.sh &
while :; do
    echo "insert into numbers (pad) values (randomblob(3000));"
    usleep 20000
done | sqlite3 -cmd ".timeout 30000" -cmd "pragma wal_autocheckpoint = 20" /one/notes.db &
wait
