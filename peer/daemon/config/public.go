package config

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"strings"
)

// Public returns the host's public address, which is invalid if there is none. `peer setup` saves the address in the data directory.
func (c Config) Public() (netip.Addr, error) {
	if c.PublicAddress != "" {
		return parsePublic("--public-address", c.PublicAddress)
	}
	path := c.Dir().PublicAddress()
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return netip.Addr{}, nil
	}
	if err != nil {
		return netip.Addr{}, err
	}
	return parsePublic(path, strings.TrimSpace(string(text)))
}

func parsePublic(source, text string) (netip.Addr, error) {
	if text == "none" {
		return netip.Addr{}, nil
	}
	address, err := netip.ParseAddr(text)
	if err != nil || !address.Is4() || !address.IsGlobalUnicast() {
		return netip.Addr{}, fmt.Errorf("%s: %q is neither an IPv4 address that clients can reach nor none", source, text)
	}
	return address, nil
}

func (c Config) checkPublic() error {
	if c.PublicAddress == "" {
		return nil
	}
	_, err := c.Public()
	return err
}
