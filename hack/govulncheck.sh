#!/usr/bin/env bash
# Scans binaries for known vulnerabilities: hack/govulncheck.sh [BINARY…]. It fails for a finding that hack/vuln-accepted.txt does not list, for
# a binary that cannot be scanned, and without a database. $SHOAL_VULNDB names a mirror of the database, as an https:// or file:// URL.
set -euo pipefail
hack=$(dirname "$0")
database=${SHOAL_VULNDB:-https://vuln.go.dev}
govulncheck=$(bash "$hack/tool.sh" golang.org/x/vuln/cmd/govulncheck v1.11.0)
[ "${SHOAL_DOWNLOAD_ONLY:-}" != true ] || exit 0

# govulncheck takes an empty directory for a database without entries. Every real database has entries for Go 1.18.
if ! known=$("$govulncheck" -db "$database" -mode query -format json stdlib@v1.18.0) || [[ $known != *'"osv":'* ]]; then
    echo "vuln: cannot get the vulnerability database from $database, so nothing was scanned" >&2
    exit 1
fi

failures=()
for binary in "$@"; do
    label=$(basename "$(dirname "$binary")")/${binary##*/}
    echo "vuln: scanning $label"
    status=0
    report=$("$govulncheck" -db "$database" -mode binary "$binary") || status=$? # only the text format has findings in the exit status
    echo "$report"
    [ $status != 0 ] || continue
    found=$(sed -nE 's/^Vulnerability #[0-9]+: //p' <<<"$report")
    if [ $status != 3 ] || [ -z "$found" ]; then
        failures+=("$label could not be scanned")
        continue
    fi
    for id in $found; do
        grep -qE "^$id +${binary##*/} +[^ ]" "$hack/vuln-accepted.txt" || failures+=("$label has $id")
    done
done
if [ ${#failures[@]} -gt 0 ]; then
    printf 'vuln: %s\n' "${failures[@]}" >&2
    exit 1
fi
[ $# = 0 ] || echo "vuln: $# binaries have no known vulnerability, apart from those accepted in hack/vuln-accepted.txt"
