set -e
cd /srv/dumps
busybox wget -q -O notes.txt http://web:8080/notes

# A run can be interrupted, so the archive gets its name only when it is complete. The dumps of a week are kept.
busybox tar -cf partial notes.txt /srv/uploads
busybox mv partial "$(busybox date +%a).tar"
echo "version $VERSION dumped $(busybox wc -w <notes.txt) notes"
