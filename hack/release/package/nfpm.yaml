# The .deb and the .rpm, made by hack/release/pack.sh out of a folder of hack/release/stage.sh. https://nfpm.goreleaser.com/configuration/
name: shoal
arch: ${ARCH}
version: ${VERSION}
version_schema: none
section: admin
priority: optional
maintainer: The Shoal project
license: Apache-2.0
description: |-
  container orchestrator without masters
  Every host runs the same process, peer. Any peer answers the Kubernetes API,
  and any peer may fail.
recommends: [ca-certificates, e2fsprogs]
contents:
  # dpkg removes folders that it has made by itself; rpm, those that it was told to.
  - {dst: /etc/shoal, type: dir, packager: rpm}
  - {dst: /usr/share/doc/shoal, type: dir, packager: rpm}
  - {dst: /usr/lib/systemd/networkd.conf.d, type: dir, packager: rpm}
  - {src: "${STAGE}/bin/peer", dst: /usr/bin/peer, expand: true}
  - {src: "${UNIT}", dst: /usr/lib/systemd/system/peer.service, expand: true}
  - {src: "${STAGE}/networkd.conf", dst: /usr/lib/systemd/networkd.conf.d/50-shoal.conf, expand: true}
  - {src: "${STAGE}/peer.yaml", dst: /etc/shoal/peer.yaml, expand: true, type: config|noreplace, file_info: {mode: 0600}}
  - {src: "${STAGE}/LICENSE", dst: /usr/share/doc/shoal/copyright, expand: true}
  - {src: "${STAGE}/share/doc/shoal/THIRD-PARTY-NOTICES.txt", dst: /usr/share/doc/shoal/THIRD-PARTY-NOTICES.txt, expand: true}
  - {src: "${STAGE}/share/man/man1/*.gz", dst: /usr/share/man/man1, expand: true}
  - {src: "${STAGE}/share/bash-completion/completions/peer", dst: /usr/share/bash-completion/completions/peer, expand: true}
  - {src: "${STAGE}/share/fish/vendor_completions.d/peer.fish", dst: /usr/share/fish/vendor_completions.d/peer.fish, expand: true}
  # Debian keeps zsh's own folder for the administrator.
  - {src: "${STAGE}/share/zsh/site-functions/_peer", dst: /usr/share/zsh/vendor-completions/_peer, expand: true, packager: deb}
  - {src: "${STAGE}/share/zsh/site-functions/_peer", dst: /usr/share/zsh/site-functions/_peer, expand: true, packager: rpm}
scripts:
  postinstall: hack/release/package/postinstall.sh
  preremove: hack/release/package/preremove.sh
  postremove: hack/release/package/postremove.sh
deb:
  compression: gzip:6
rpm:
  compression: gzip:6
  summary: container orchestrator without masters
  # Not the name of whichever machine has built it.
  buildhost: localhost
