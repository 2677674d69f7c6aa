#!/usr/bin/env bash
# Scans binaries for known vulnerabilities: hack/release/govulncheck.sh [BINARY…]. It fails for a finding that hack/release/vuln-accepted.txt does not list, for
# a binary that cannot be scanned, and without a database. $SHOAL_VULNDB names a mirror of the database, as an https:// or file:// URL.
#
# `hack/release/govulncheck.sh --go` checks the installed version of Go instead. That includes the compiler and the go command, which no binary contains.
# With SHOAL_ALLOW_VULNERABLE_GO=true, Go's own vulnerabilities are only warnings, in both cases.
set -euo pipefail
hack=$(dirname "$0")/..
database=${SHOAL_VULNDB:-https://vuln.go.dev}
govulncheck=$(bash "$hack/tools/tool.sh" golang.org/x/vuln/cmd/govulncheck v1.11.0)
[ "${SHOAL_DOWNLOAD_ONLY:-}" != true ] || exit 0

# govulncheck takes an empty directory for a database without entries. Every real database has entries for Go 1.18.
if ! known=$("$govulncheck" -db "$database" -mode query -format json stdlib@v1.18.0) || [[ $known != *'"osv":'* ]]; then
    echo "vuln: cannot get the vulnerability database from $database, so nothing was scanned; SHOAL_VULNDB names a mirror" >&2
    exit 1
fi

go_allowed() { [ "${SHOAL_ALLOW_VULNERABLE_GO:-}" = true ]; }

check_go() {
    local version semver entries ids
    read -r version _ < <(go env GOVERSION) # experiments may follow it
    semver=$(sed -E 's/^go([0-9]+\.[0-9]+)(rc|beta)([0-9]+).*/v\1.0-\2.\3/; s/^go([0-9.]+).*/v\1/' <<<"$version")
    entries=$("$govulncheck" -db "$database" -mode query -format json "stdlib@$semver" "toolchain@$semver")
    ids=$(sed -nE 's/^ *"id": "([^"]+)".*/\1/p' <<<"$entries" | sort | xargs)
    if [ -z "$ids" ]; then
        echo "vuln: $version has no known vulnerability"
    elif go_allowed; then
        echo "vuln: warning: $version has $ids" >&2
    else
        echo "vuln: $version has $ids; install a newer Go, or set SHOAL_ALLOW_VULNERABLE_GO=true" >&2
        return 1
    fi
}

# in_modules prints the findings of a report that are not only in the standard library. One ID can name net/http and golang.org/x/net.
in_modules() { awk '/^Vulnerability #/ { id = $3 } /^  Module: / { print id }'; }

if [ "${1:-}" = --go ]; then
    check_go
    exit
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
    if go_allowed; then found=$(in_modules <<<"$report" | sort -u); fi
    for id in $found; do
        grep -qE "^$id +${binary##*/} +[^ ]" "$hack/release/vuln-accepted.txt" || failures+=("$label has $id")
    done
done
if [ ${#failures[@]} -gt 0 ]; then
    printf 'vuln: %s\n' "${failures[@]}" >&2
    exit 1
fi
exceptions="those accepted in hack/release/vuln-accepted.txt"
if go_allowed; then exceptions+=" and those of Go"; fi
[ $# = 0 ] || echo "vuln: $# binaries have no known vulnerability, apart from $exceptions"
