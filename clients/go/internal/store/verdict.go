package store

// Verdict is what happens to a claimed message.
type Verdict byte

const (
	// Apply means that its handler must run. Its id is now in the inbox.
	Apply Verdict = 'a'
	// Duplicate means that it was applied before.
	Duplicate Verdict = 'd'
	// DeadLettered means that this copy was dead-lettered before.
	DeadLettered Verdict = 'f'
	// Defer means that it must be passed to inbox_requeue.
	Defer Verdict = 's'
	// Waiting means that it waits in the queue, or that its job is outdated.
	Waiting Verdict = 'w'
)

// Advances reports whether the message is done, so that the next one of its key may run.
func (v Verdict) Advances() bool { return v == Apply || v == Duplicate || v == DeadLettered }

// parseVerdicts reads the letter that inbox_claim returns for each message. It returns nil if a
// letter is unknown.
func parseVerdicts(letters string) []Verdict {
	verdicts := []Verdict(letters)
	for _, verdict := range verdicts {
		switch verdict {
		case Apply, Duplicate, DeadLettered, Defer, Waiting:
		default:
			return nil
		}
	}
	return verdicts
}
