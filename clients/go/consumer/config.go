package consumer

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"commitsend/internal/store"
)

const maxNameBytes = 63

// Config configures [Run]. Only Name is required. A zero field selects its default.
type Config struct {
	// Name identifies the consumer in the inbox, and is its Kafka group. It has 1 to 63 bytes.
	Name string
	// Workers is the number of concurrent transactions. The default is 4.
	Workers int
	// MaxAttempts is the number of failed attempts that dead-letters a message. The default is 12.
	MaxAttempts int
	// MinBackoff is the pause after the first failed attempt. The default is 1 s.
	MinBackoff time.Duration
	// MaxBackoff limits the pause, which doubles with each attempt. The default is 5 min.
	MaxBackoff time.Duration
	// IDHeader names a header that holds the message's UUID, such as "id" in Debezium's format.
	IDHeader string
	// Instance names this process in progress reports. The default is the host name.
	Instance string
	// ProgressInterval is the time between progress reports. The default is 10 s.
	ProgressInterval time.Duration
	// InboxRetention is the age at which inbox rows are deleted. The default keeps them.
	InboxRetention time.Duration
	// ShutdownTimeout is how long running handlers may take to finish. The default is 10 s.
	ShutdownTimeout time.Duration
	// Logger receives retries, dead letters and outages. The default is slog.Default().
	Logger *slog.Logger
}

func (c Config) withDefaults() (Config, error) {
	if c.Name == "" || store.Truncate(c.Name, maxNameBytes) != c.Name {
		return c, fmt.Errorf("commitsend: Config.Name is %q, but must be 1 to 63 bytes of text", c.Name)
	}
	if store.Truncate(c.Instance, maxNameBytes) != c.Instance {
		return c, fmt.Errorf(
			"commitsend: Config.Instance is %q, but must be at most 63 bytes of text", c.Instance)
	}
	err := errors.Join(
		setDefault("Workers", &c.Workers, 4),
		setDefault("MaxAttempts", &c.MaxAttempts, 12),
		setDefault("MinBackoff", &c.MinBackoff, time.Second),
		setDefault("MaxBackoff", &c.MaxBackoff, max(5*time.Minute, c.MinBackoff)),
		setDefault("ProgressInterval", &c.ProgressInterval, 10*time.Second),
		setDefault("InboxRetention", &c.InboxRetention, 0),
		setDefault("ShutdownTimeout", &c.ShutdownTimeout, 10*time.Second),
	)
	if c.Instance == "" {
		// The empty name is valid, so a missing host name is not an error.
		hostname, _ := os.Hostname()
		c.Instance = store.Truncate(hostname, maxNameBytes)
	}
	c.Logger = cmp.Or(c.Logger, slog.Default()).With("consumer", c.Name)
	return c, err
}

func setDefault[T int | time.Duration](name string, field *T, fallback T) error {
	if *field < 0 {
		return fmt.Errorf("commitsend: Config.%s is %v, but must not be negative", name, *field)
	}
	*field = cmp.Or(*field, fallback)
	return nil
}
