// Package options holds the settings behind commitsend.Option.
package options

// Options are the settings of one call.
type Options struct {
	Schema string
}
