package e2e

import (
	"flag"
	"slices"
	"testing"
)

// The released commits. Today's peer opens the stored data of all of them, and works beside the last one.
const (
	release01      = "2b76a7d6b3c57a5f56cb04df43aaa061b7f9f96f" // 0.1
	interimRelease = "b140048f6add73264e46eb79f94ccc421ebb14aa" // between 0.1 and 0.2
	release02      = "432668badb06a485f43900ff0ec2ac81950fa89f" // 0.2
	release03      = "1d529af4aa66d1c76971160708bd1c71b08eb3e2" // 0.3
	release04      = "2f87306bf06b20a28c62874881a741bd2e3bba45" // 0.4
	release05      = "2eadd9707088ea48c3c42d1d99458536de23069e" // 0.5
	release06      = "5825ebf0e1907aac3b5f71e5b874fef32f747d9b" // 0.6
	release07      = "e87ba6d27a0735d823511a6fdb3129898cf80764" // 0.7
	lastRelease    = release07
)

// releases are in the order of their dates. Each has a data directory and a backup in testdata.
var releases = []string{release01, interimRelease, release02, release03, release04, release05, release06, release07}

// isSince reports whether a release is the first one, or later.
func isSince(commit, first string) bool {
	return slices.Index(releases, commit) >= slices.Index(releases, first)
}

// builtReleases are the commits for each value of -build-releases. The release before the last one is built only to be refused.
var builtReleases = map[string][]string{"last": {lastRelease}, "all": releases[len(releases)-2:]}

var buildReleases = flag.String("build-releases", "",
	"last or all: build the released peers that tests run before the first test, instead of on demand")

// peerOf returns the path of a released peer's binary.
func peerOf(t *testing.T, commit string) string {
	t.Helper()
	peer, err := cached("tools/released-peer.sh", commit)
	if err != nil {
		t.Fatal(err)
	}
	return peer
}
