package storage

import (
	"context"
	"slices"
)

// Carry gives the context of an in-process request the transaction and the planned UID of its caller's context.
func Carry(caller, request context.Context) context.Context {
	for _, key := range []any{transactionKey{}, plannedUID{}} {
		if value := caller.Value(key); value != nil {
			request = context.WithValue(request, key, value)
		}
	}
	return request
}

// SignAs makes the history attribute all writes of the transaction to a user.
func (t *Transaction) SignAs(user string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.author = user
}

// Uncertain reports whether the last Commit left an outcome unknown.
func (t *Transaction) Uncertain() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(t.proposals, (*proposal).unknown)
}

// AtEnd defers a side effect of a write to [Transaction.End]. It reports false, and does nothing, if the context has no transaction.
func AtEnd(ctx context.Context, finish func(committed bool)) bool {
	t := transactionOf(ctx)
	if t == nil {
		return false
	}
	t.mu.Lock()
	late := t.spent // a request that outlived its timeout: its write is refused
	if !late {
		t.atEnd = append(t.atEnd, finish)
	}
	t.mu.Unlock()
	if late {
		finish(false)
	}
	return true
}

// End runs the deferred side effects. The owner of a transaction calls End when the outcome is known, or to abandon the transaction.
func (t *Transaction) End(committed bool) {
	t.mu.Lock()
	deferred := t.atEnd
	t.atEnd, t.spent = nil, true
	t.mu.Unlock()
	for _, finish := range deferred {
		finish(committed)
	}
}
