package consumer

import (
	"context"
	"sync"

	"commitsend/internal/store"
)

// A combined call takes no further worker once it has this many messages.
const maxCombined = 1024

// combiner runs one call of a SQL function at a time. The workers that arrive meanwhile with the same
// Key share the next call, so a call costs less as the load grows, and no worker waits for a timer.
type combiner[Key comparable, Result any] struct {
	mu, turn sync.Mutex
	open     map[Key]*combined[Result]
}

type combined[Result any] struct {
	records []*store.Record
	done    chan struct{}
	results []Result
	err     error
}

// call returns the results for these records. function returns one for each record, or none at all.
// Workers that have their own connections call it directly.
func (c *combiner[Key, Result]) call(
	ctx context.Context, shared connections, key Key, records []*store.Record,
	function func([]*store.Record) ([]Result, error),
) ([]Result, error) {
	if shared == nil {
		return function(records)
	}
	group, offset, leads := c.join(key, records)
	if leads {
		c.turn.Lock()
		group.err = shared.acquire(ctx)
		c.seal(key, group)
		if group.err == nil {
			group.results, group.err = function(group.records)
			shared.release()
		}
		c.turn.Unlock()
		close(group.done)
	}
	<-group.done
	if group.err != nil || group.results == nil {
		return nil, group.err
	}
	return group.results[offset : offset+len(records)], nil
}

func (c *combiner[Key, Result]) join(
	key Key, records []*store.Record,
) (group *combined[Result], offset int, leads bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open == nil {
		c.open = map[Key]*combined[Result]{}
	}
	group = c.open[key]
	if leads = group == nil || len(group.records) >= maxCombined; leads {
		group = &combined[Result]{done: make(chan struct{})}
		c.open[key] = group
	}
	offset = len(group.records)
	group.records = append(group.records, records...)
	return group, offset, leads
}

func (c *combiner[Key, Result]) seal(key Key, group *combined[Result]) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open[key] == group {
		delete(c.open, key)
	}
}
