package store

import (
	"context"
	"database/sql"
	"strings"

	"commitsend/internal/listener"
)

// Listen is an *Inbox of any driver, or NoListen.
type Listen interface{ dialer() listener.Dialer }

// NoListen has no dialer.
type NoListen struct{}

func (NoListen) dialer() listener.Dialer { return nil }

func (in *Inbox[Tx]) dialer() listener.Dialer {
	if in == nil {
		return nil
	}
	return in.driver.Dialer
}

// DialerOf returns nil if l cannot listen.
func DialerOf(l Listen) listener.Dialer { return l.dialer() }

// Notification returns the payload with which a relay announces this consumer's messages, and false
// if the database has no such notifications.
func (c *Consumer) Notification() (string, bool) {
	quoted, isPostgres := c.dialect.(Schema)
	if !isPostgres || !c.hasRuns {
		return "", false
	}
	return strings.ReplaceAll(string(quoted[1:len(quoted)-1]), `""`, `"`) + " " + c.Name, true
}

// Notify sends an empty notification.
func (c *Consumer) Notify(ctx context.Context, channel string) error {
	return c.write(ctx, func(ctx context.Context, q Query) error {
		return q.exec(ctx, "select pg_catalog.pg_notify($1::text, '')::text", channel)
	})
}

// IsRefused reports whether PostgreSQL has refused a connection as one too many.
func IsRefused(err error) bool { return sqlState(err) == "53300" }

// NoteRefusal frees a connection if err calls for that, and returns whether another try may succeed.
func (c *Consumer) NoteRefusal(err error) bool {
	return err != nil && c.FreeConnection != nil && IsRefused(err) && c.FreeConnection()
}

// retryingRefusals returns a driver that tries again after the listener has given way.
func (c *Consumer) retryingRefusals(d Driver) Driver {
	result := d
	result.Begin = func(ctx context.Context, use Use, level sql.IsolationLevel) (tx Transaction, err error) {
		if tx, err = d.Begin(ctx, use, level); c.NoteRefusal(err) {
			return d.Begin(ctx, use, level)
		}
		return tx, err
	}
	if d.BeginWith != nil {
		result.BeginWith = func(
			ctx context.Context, level sql.IsolationLevel, first Statement, dest any, commit string,
		) (tx Transaction, err error) {
			if tx, err = d.BeginWith(ctx, level, first, dest, commit); c.NoteRefusal(err) {
				return d.BeginWith(ctx, level, first, dest, commit)
			}
			return tx, err
		}
	}
	if d.Call != nil {
		result.Call = func(ctx context.Context, use Use, s Statement, row func(Rows) error) (err error) {
			if err = d.Call(ctx, use, s, row); c.NoteRefusal(err) {
				return d.Call(ctx, use, s, row)
			}
			return err
		}
	}
	return result
}
