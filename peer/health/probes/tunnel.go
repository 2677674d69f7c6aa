package probes

import (
	"context"
	"maps"
	"net/netip"
	"time"

	"shoal/internal/rules/nodehealth"
	"shoal/internal/sleep"
)

// Neighbor is another node.
type Neighbor struct {
	PeerID string
	// Address is the node's own address in its pod CIDR. Its kernel replies there, whichever release it runs, and while its peer is down.
	Address netip.Addr
}

// Tunnel is the part of a [Host] that the tunnel probe uses.
type Tunnel interface {
	// Echo sends an echo request through the tunnel, and does not wait.
	Echo(to Neighbor)
	// Replies counts the replies since the last call, by sender.
	Replies() map[netip.Addr]int
	// Received counts the bytes from those of the nodes with which the tunnel has a session.
	Received(from []Neighbor) int64
}

const (
	// joinDelay lets two nodes learn each other's keys: a handshake that comes too early delays the pods' traffic by 5 s.
	joinDelay = 14 * time.Second
	// chooseEvery is how often the neighbor is chosen again, which takes time in a large cluster.
	chooseEvery = 10 * time.Minute
	// surveyEchoes requests go to each neighbor in a round of a survey.
	surveyEchoes = 10
	// The tunnel works if one neighbor replies to every request for cleanRounds.
	cleanRounds = 3
	// The tunnel is lossy if every neighbor misses lossPercent of the requests in lossRounds.
	lossPercent = 10
	lossRounds  = 5
	// After filteredRounds with packets but without a reply, a firewall drops the echoes. The probe then rests for filteredRest.
	filteredRounds = 25
	filteredRest   = 5 * time.Minute
	// firstReplyRounds are added for a tunnel that has not worked since the peer started: the other nodes may still be learning its key.
	firstReplyRounds = 30
)

var (
	// WireGuard acknowledges data with a keepalive after 10 s, and replaces a session that the other end has lost after 15 s.
	silenceScale = scale{trace: 2, serious: 12, critical: 17}
	lossScale    = scale{trace: 1, warning: 4, serious: 15}
)

// watchTunnel sends single echo requests to one neighbor, which costs the same in a cluster of any size. After a loss it surveys several
// neighbors, because only a node that reaches none of them well is at fault itself.
func (m *Monitor) watchTunnel(ctx context.Context) {
	patience := firstReplyRounds
	for {
		neighbors := m.Neighbors()
		if sleep.For(ctx, sleep.Jitter(joinDelay)) != nil {
			return
		}
		if len(neighbors) == 0 {
			continue
		}
		target, works := neighbors[0], true
		for chosen := time.Now(); works && time.Since(chosen) < chooseEvery; {
			m.Host.Echo(target)
			if sleep.For(ctx, m.EchoEvery) != nil {
				return
			}
			if m.Host.Replies()[target.Address] == 0 || m.surveyDue.Load() {
				target, works = m.surveyTunnel(ctx, patience)
				m.surveyDue.Store(false)
			}
			if works {
				patience = 0
			}
		}
	}
}

// surveyTunnel runs until it finds a neighbor that the tunnel reaches without loss, or that nothing can be measured.
func (m *Monitor) surveyTunnel(ctx context.Context, patience int) (target Neighbor, works bool) {
	defer m.tunnel.Store(&symptoms{})
	s := survey{silent: -patience}
	for {
		neighbors := m.Neighbors()
		if len(neighbors) == 0 || m.sendRound(ctx, neighbors, s.unanswered > 0) != nil {
			return Neighbor{}, false
		}
		replies := m.Host.Replies()
		runtime := m.Helpers[nodehealth.RuntimeUnresponsive] // a userspace tunnel runs in the runtime's process
		switch {
		case len(replies) > 0:
			if target, works = s.noteReplies(neighbors, replies); works {
				return target, true
			}
		case !m.Connected() || runtime != nil && runtime.Unresponsive() > 0:
			s.excuseSilence()
		case s.noteSilence(m.Host.Received(neighbors)):
			m.tunnel.Store(&symptoms{})
			_ = sleep.For(ctx, filteredRest) // the caller notices the end of ctx
			return Neighbor{}, false
		}
		m.tunnel.Store(new(s.symptoms(len(neighbors))))
	}
}

// sendRound spreads the requests over the first half of a round. A reply that misses the round counts in the next one. A silent tunnel
// gets only one request for each neighbor.
func (m *Monitor) sendRound(ctx context.Context, neighbors []Neighbor, silent bool) error {
	for range surveyEchoes {
		for _, neighbor := range neighbors {
			m.Host.Echo(neighbor)
		}
		if silent {
			return sleep.For(ctx, round)
		}
		if err := sleep.For(ctx, round/2/surveyEchoes); err != nil {
			return err
		}
	}
	return sleep.For(ctx, round/2)
}

// survey evaluates rounds of echo requests. PURE.
type survey struct {
	// replies has each neighbor's counts for the last lossRounds. Rounds without any reply are left out: a pause is no packet loss.
	replies map[Neighbor][]int
	// unanswered, silent and lossy count the rounds in a row without a reply, without any packet, and with loss to every neighbor.
	unanswered, silent, lossy int
	received                  int64
	// blamed is set once several neighbors have shown that this node is at fault.
	blamed bool
}

// noteReplies records a round with replies, and returns a neighbor that is reached without loss, if there is one.
func (s *survey) noteReplies(neighbors []Neighbor, replies map[netip.Addr]int) (Neighbor, bool) {
	s.silent = 0
	if s.unanswered > 0 { // the round had only single requests
		s.unanswered = 0
		return Neighbor{}, false
	}
	s.lossy++
	if s.replies == nil {
		s.replies = map[Neighbor][]int{}
	}
	measured := false
	for _, neighbor := range neighbors {
		counts := append(s.replies[neighbor], replies[neighbor.Address])
		s.replies[neighbor] = counts[max(len(counts)-lossRounds, 0):]
		if lost, known := lostPercent(counts, cleanRounds); known && lost <= 0 {
			return neighbor, true
		}
		lost, known := lostPercent(counts, lossRounds)
		if known && lost < lossPercent {
			s.lossy = 0
		}
		measured = measured || known
	}
	if !measured {
		s.lossy = 0
	}
	return Neighbor{}, false
}

// lostPercent is the loss in the last rounds.
func lostPercent(counts []int, rounds int) (percent int, known bool) {
	if len(counts) < rounds {
		return 0, false
	}
	lost := rounds * surveyEchoes
	for _, count := range counts[len(counts)-rounds:] {
		lost -= count
	}
	return 100 * lost / (rounds * surveyEchoes), true
}

// noteSilence records a round without a reply, and reports whether the tunnel works although echoes do not.
func (s *survey) noteSilence(received int64) (filtered bool) {
	arrived := s.unanswered > 0 && received > s.received
	s.received = received
	s.unanswered++
	s.silent++
	if arrived {
		if s.silent >= silenceScale.serious { // the tunnel is back, and replies may follow
			s.unanswered = 1
		}
		s.silent = 0
	}
	return arrived && s.unanswered >= filteredRounds
}

// excuseSilence records a silent round that has another explanation. A tunnel that was down before stays down.
func (s *survey) excuseSilence() {
	if !s.blamed {
		s.unanswered = 1
		s.silent = min(s.silent, 0)
	}
}

func (s *survey) symptoms(neighbors int) symptoms {
	down, loss := silenceScale.level(s.silent), lossScale.level(s.lossy)
	if s.blamed = max(down, loss) >= nodehealth.Serious && (s.blamed || neighbors > 1); !s.blamed {
		down = min(down, nodehealth.Warning) // either end may be at fault
		loss = min(loss, nodehealth.Warning)
	}
	if s.unanswered >= silenceScale.trace {
		down = max(down, nodehealth.Trace)
	}
	found := symptoms{nodehealth.TunnelDown: down, nodehealth.PacketLoss: loss}
	maps.DeleteFunc(found, func(_ nodehealth.Cause, level nodehealth.Level) bool { return level == 0 })
	return found
}
