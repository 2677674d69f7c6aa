package gossip

import (
	"context"
	"time"

	"shoal/internal/sleep"
	"shoal/mesh/membership"
)

// measureEvery is how often the round trips of gossip's probes are evaluated.
const measureEvery = 5 * time.Second

// TellDistance announces this peer's distance from the majority until ctx ends. On a LAN the first announcement never changes.
func (g *Gossip) TellDistance(ctx context.Context) {
	filter := membership.DistanceFilter{Announced: membership.Distance{Milliseconds: membership.Nearby}}
	for untold := false; sleep.For(ctx, measureEvery) == nil; {
		measured, valid := g.members.Load().MeasureDistance()
		if filter.Update(measured, valid, time.Now()) {
			g.log.Info("the round trip to a majority of the peers has changed", "milliseconds", measured.Milliseconds)
			untold = true
		}
		untold = untold && g.tell(func(tags *membership.Tags) {
			tags.Distance = filter.Announced.Milliseconds
			tags.Near = filter.Announced.Near
		}) != nil
	}
}
