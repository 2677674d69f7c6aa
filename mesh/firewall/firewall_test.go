package firewall

import "testing"

// The command and each peer process must agree on the name, or each replaces the other's chain and reports it as lost.
func TestChainNameIsTheSameInEveryProcess(t *testing.T) {
	if name := ownName(input, exceptions(input, ipv4, 7443)); name != "SHOAL-INPUT-feceed97" {
		t.Errorf("the chain is named %s", name)
	}
}
