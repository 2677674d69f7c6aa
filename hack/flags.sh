# shellcheck shell=bash
# The flags of every Go build; source this file before you call `go`. They are part of the build cache's key, so other flags compile
# everything again.
#   -trimpath        keeps local paths out of binaries, and lets checkouts share one cache
#   -buildvcs=false  keeps a commit from invalidating every link
#   -dwarf=false     skips debug information, which every link strips
export GOFLAGS="-trimpath -buildvcs=false -gcflags=all=-dwarf=false"
# Without cgo the peer is static and a quarter smaller.
export CGO_ENABLED=${CGO_ENABLED:-0}
