package tunnel

// needsGreeting reports whether a device that needed this plan may have lost sessions that the others still have. They would send into these until
// 15 s have gone without an answer. Peers that are merely added are not greeted: a handshake that comes before the other side knows the key, or
// that crosses the other's, keeps the next one from being sent for 5 s. PURE.
func needsGreeting(plan Plan, home Home, newcomer bool) bool {
	if plan.PrivateKey != nil { // the interface is new; package userspace greets by itself
		return home == Kernel && !newcomer
	}
	return len(plan.AddRoutes) > 0 && len(plan.Add)+len(plan.Update) == 0 // it may have been down, which ends routes and sessions
}
