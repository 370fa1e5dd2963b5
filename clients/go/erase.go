package commitsend

import "github.com/google/uuid"

// Subjects selects whose data to erase. A message matches if one key, header or id does.
type Subjects struct {
	// Keys have the types of [Message.Key].
	Keys []any
	// Headers are header names, each with the values that match.
	Headers map[string][]string
	// IDs are message ids.
	IDs []uuid.UUID
	// Topics, if not empty, limits the erasure to topics that match one of these patterns.
	Topics []string
}

// Erased counts what an erasure has removed, or would remove.
type Erased struct {
	// Messages includes those that are kept past the retention.
	Messages int64 `json:"messages"`
	// Unsent counts those of Messages that a destination had not been sent. They are discarded.
	Unsent int64 `json:"unsent"`
	// Timers counts timers.
	Timers int64 `json:"timers"`
	// Prepared counts prepared messages.
	Prepared int64 `json:"prepared"`
	// Edits counts edited copies.
	Edits int64 `json:"edits"`
	// DeadLetters counts consumers' dead letters and deferred messages.
	DeadLetters int64 `json:"dead_letters"`
}
