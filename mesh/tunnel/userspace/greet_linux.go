package userspace

import (
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"golang.zx2c4.com/wireguard/device"
)

// greetAgain is how long the first handshake is waited for, at least. Each further one has twice as long, so a long way is no obstacle.
const greetAgain = 150 * time.Millisecond

// greeter opens a session with each peer that is new to a device. They may still have one with the process that carried the packets before, and would
// send into it until 15 s have gone without an answer.
//
// WireGuard repeats a handshake after 5 s. The first one is easily lost here: the other side ignores what comes within 20 ms of the last, which the
// former carrier may just have sent, and two that cross undo each other. So it is repeated sooner.
type greeter struct {
	device *device.Device

	mu      sync.Mutex
	greeted map[device.NoisePublicKey]bool
}

// greet is called when the device's peers may have changed.
func (g *greeter) greet() {
	g.mu.Lock()
	defer g.mu.Unlock()
	var fresh []device.NoisePublicKey
	before := g.greeted
	g.greeted = map[device.NoisePublicKey]bool{}
	for key := range g.sessions() {
		if g.greeted[key] = true; before[key] {
			continue
		}
		if peer := g.device.LookupPeer(key); peer != nil {
			peer.SendKeepalive()
			fresh = append(fresh, key)
		}
	}
	if len(fresh) > 0 {
		go g.insist(fresh)
	}
}

// insist greets those again who do not answer, until WireGuard does so by itself.
func (g *greeter) insist(keys []device.NoisePublicKey) {
	for wait, waited := greetAgain, time.Duration(0); len(keys) > 0 && waited+2*wait < device.RekeyTimeout; wait *= 2 {
		pause := wait + rand.N(wait/2) // by chance, or both sides would cross again
		waited += pause
		select {
		case <-g.device.Wait():
			return
		case <-time.After(pause):
		}
		var silent []device.NoisePublicKey
		sessions := g.sessions()
		for _, key := range keys {
			if peer := g.device.LookupPeer(key); peer != nil && !sessions[key] {
				peer.ExpireCurrentKeypairs() // it has none; this forgets the handshake, so that the next need not wait
				peer.SendKeepalive()
				silent = append(silent, key)
			}
		}
		keys = silent
	}
}

// sessions has the peers with an endpoint, and whether a handshake with them has succeeded. Those without one speak first.
func (g *greeter) sessions() map[device.NoisePublicKey]bool {
	text, err := g.device.IpcGet()
	if err != nil {
		return nil // the device has ended
	}
	sessions := map[device.NoisePublicKey]bool{}
	var key device.NoisePublicKey
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
		switch name {
		case "public_key":
			_ = key.FromHex(value) // the device has written it
		case "endpoint":
			sessions[key] = false
		case "last_handshake_time_sec":
			if _, known := sessions[key]; known {
				sessions[key] = value != "0"
			}
		}
	}
	return sessions
}
