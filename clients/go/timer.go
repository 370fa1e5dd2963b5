package commitsend

import "time"

// Timer is a message that a relay enqueues later. Setting a timer replaces the one that has its
// name. Set exactly one of At, After and Cron.
type Timer struct {
	// Name is unique in the outbox.
	Name string
	// Message is what the timer enqueues. It cannot have a delay or an expiry.
	Message Message
	// At fires the timer once, at this time.
	At time.Time
	// After fires the timer once, this long from now on the database's clock.
	After time.Duration
	// Cron fires the timer at each occurrence. It has five fields, or is a macro such as "@daily".
	Cron string
	// TimeZone is the IANA time zone of Cron. The default is "UTC".
	TimeZone string
	// MaxWait limits how long replacements can defer the timer after it was first set.
	MaxWait time.Duration
}

// Dedup admits one message of a topic within a time window.
type Dedup struct {
	// Key is independent of the message's key.
	Key string
	// Window is how long the first message holds the key, on the database's clock.
	Window time.Duration
}
