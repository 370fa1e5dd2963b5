package consumer

import (
	"fmt"
	"sync/atomic"
)

// State is a consumer's health. Only [Running] is healthy.
type State string

const (
	// Starting means that the consumer has not fetched yet.
	Starting State = "starting"
	// Running means that it reads its broker or queue, and the database works.
	Running State = "running"
	// DatabaseUnavailable means that it waits for the database.
	DatabaseUnavailable State = "database_unavailable"
	// BrokerUnavailable means that it waits for the broker, or for a topic that is missing or
	// forbidden.
	BrokerUnavailable State = "broker_unavailable"
	// Stopped means that it has ended.
	Stopped State = "stopped"
)

// Health follows the consumer in whose Config it is set. The zero value is ready to use. Its
// methods never block, and any goroutine may call them.
type Health struct {
	fetched, databaseDown, brokerDown, topicMissing, stopped atomic.Bool
}

// State returns the consumer's current state.
func (h *Health) State() State {
	switch {
	case h.stopped.Load():
		return Stopped
	case h.databaseDown.Load():
		return DatabaseUnavailable
	case h.cannotRead():
		return BrokerUnavailable
	case h.fetched.Load():
		return Running
	}
	return Starting
}

// Check returns an error that names the state, unless that is [Running].
func (h *Health) Check() error {
	if state := h.State(); state != Running {
		return fmt.Errorf("commitsend: the consumer's state is %s", state)
	}
	return nil
}

func (h *Health) cannotRead() bool { return h.brokerDown.Load() || h.topicMissing.Load() }

func (h *Health) setConnected(connected bool) {
	if connected {
		h.fetched.Store(true)
	}
	h.brokerDown.Store(!connected)
}

func (h *Health) reset() {
	for _, flag := range []*atomic.Bool{&h.fetched, &h.databaseDown, &h.brokerDown, &h.topicMissing, &h.stopped} {
		flag.Store(false)
	}
}
