# Adds a line to the counter on the first volume, and then to that on the second. At any one instant the first is ahead by 0 or 1.
: >>/one/counter
: >>/two/counter
ahead=$(($(wc -l </one/counter) - $(wc -l </two/counter)))
echo "ahead=$ahead" >/one/at-start
[ "$ahead" != 1 ] || echo >>/two/counter
while :; do
    echo >>/one/counter
    echo >>/two/counter
    usleep 10000
done
