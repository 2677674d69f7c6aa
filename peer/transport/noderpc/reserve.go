package noderpc

import (
	"context"
	"fmt"
	"time"

	"shoal/runtime/capacity"
)

// ReservePath reserves capacity on a node.
const ReservePath = "/claims"

// reserveTimeout bounds one round trip to a node. A timeout counts as a refusal.
const reserveTimeout = 2 * time.Second

// ReserveRequest asks a node for capacity. Shard is the shard whose leader sends the request.
type ReserveRequest struct {
	Shard        uint64                 `json:"shard"`
	Reservations []capacity.Reservation `json:"claims"`
}

// ReserveAnswer grants or refuses each reservation. Foreign is the capacity that the node has granted to pods of other shards.
type ReserveAnswer struct {
	Answers []capacity.Answer      `json:"answers"`
	Foreign []capacity.Reservation `json:"foreign"`
}

// Reserve reserves capacity on a node. The answers are in the order of the reservations.
func (c *Client) Reserve(ctx context.Context, peerID string, request ReserveRequest) (ReserveAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, reserveTimeout)
	defer cancel()
	var answer ReserveAnswer
	if err := c.Post(ctx, peerID, ReservePath, request, &answer); err != nil {
		return answer, fmt.Errorf("reserve capacity: %w", err)
	}
	if len(answer.Answers) != len(request.Reservations) {
		return answer, fmt.Errorf("reserve capacity: %d responses to %d requests", len(answer.Answers), len(request.Reservations))
	}
	return answer, nil
}
