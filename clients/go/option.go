package commitsend

import "commitsend/internal/options"

// Option configures a call that uses the outbox's schema.
type Option func(*options.Options)

// WithSchema names the PostgreSQL schema of the outbox. The default is "outbox".
func WithSchema(name string) Option {
	return func(o *options.Options) { o.Schema = name }
}
