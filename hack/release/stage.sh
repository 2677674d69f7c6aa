#!/usr/bin/env bash
# Puts together what is installed of Shoal: hack/release/stage.sh PROGRAM FOLDER. install.sh in the folder installs it. If the program does not run on
# this machine, being for another processor, bin/peer writes its man pages and completion, and its notices are the file that hack/build/embedded.sh left beside it.
set -euo pipefail
program=$(realpath "$1")
mkdir -p "$2"
into=$(realpath "$2")
cd "$(dirname "$0")/../.."
native=$program
"$native" version >/dev/null 2>&1 || native=$PWD/bin/peer

(cd "$into" && mkdir -p bin share/doc/shoal share/man/man1 share/bash-completion/completions share/zsh/site-functions share/fish/vendor_completions.d)
cp "$program" "$into/bin/peer"
if [ "$native" = "$program" ]; then
    "$program" licenses
else
    gzip -dc "$(dirname "$program")/notices.txt.gz"
fi >"$into/share/doc/shoal/THIRD-PARTY-NOTICES.txt"
"$native" manual "$into/share/man/man1"
gzip -9n "$into"/share/man/man1/*.1
# It asks no cluster, and must not read this user's settings.
complete() { HOME=/nonexistent KUBECONFIG=/dev/null "$native" completion "$1"; }
complete bash >"$into/share/bash-completion/completions/peer"
complete zsh >"$into/share/zsh/site-functions/_peer"
complete fish >"$into/share/fish/vendor_completions.d/peer.fish"
cp examples/peer.service examples/peer.yaml examples/networkd.conf LICENSE "$into/"
cp hack/release/package/install.sh "$into/install.sh"
chmod -R u=rwX,go=rX "$into"
chmod 755 "$into/bin/peer" "$into/install.sh"
(cd "$into" && find . -type f ! -name SHA256SUMS | LC_ALL=C sort | xargs sha256sum >SHA256SUMS)
