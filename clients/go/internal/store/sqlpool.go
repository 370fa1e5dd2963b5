package store

import (
	"context"
	"database/sql"
	"database/sql/driver"
)

// SQLPool lends the connections of a *sql.DB.
type SQLPool struct {
	*sql.DB
	// reserved, if set, holds the connection for ForRenewal while that is idle. It holds nil until
	// the first use, and after an error.
	reserved chan *sql.Conn
}

// NewSQLPool returns db's pool. With reserve, it keeps one connection until Unreserve, because
// database/sql can neither exceed its limit nor serve one caller first.
func NewSQLPool(db *sql.DB, reserve bool) SQLPool {
	p := SQLPool{DB: db}
	if reserve && db.Stats().MaxOpenConnections > 1 {
		p.reserved = make(chan *sql.Conn, 1)
		p.reserved <- nil
	}
	return p
}

// Unreserve returns the reserved connection as soon as it is idle.
func (p SQLPool) Unreserve() {
	if p.reserved == nil {
		return
	}
	go func() {
		if conn := <-p.reserved; conn != nil {
			_ = conn.Close()
		}
	}()
}

// Describe returns the value for [Driver.Pool].
func (p SQLPool) Describe() *Pool {
	return &Pool{
		Setting: "SetMaxOpenConns", Overhead: 1,
		Usage: func() (int, int) {
			stats := p.Stats()
			return stats.InUse, stats.MaxOpenConnections
		},
		Try: func(ctx context.Context) error {
			conn, err := p.Conn(ctx)
			if err != nil {
				return err
			}
			return conn.Close()
		},
	}
}

// With lends a connection outside a transaction. An error closes the connection.
func (p SQLPool) With(ctx context.Context, use Use, work func(*sql.Conn) error) error {
	conn, err := p.take(ctx, use)
	if err != nil {
		return err
	}
	if err = work(conn); err != nil {
		discard(conn)
	}
	p.put(conn, use, err == nil)
	return err
}

// Call is [Driver.Call] for a statement that needs no transaction.
func (p SQLPool) Call(ctx context.Context, use Use, s Statement, row func(Rows) error) error {
	return p.With(ctx, use, func(conn *sql.Conn) error {
		return SQLQuery(conn).each(ctx, s.SQL, s.Args, row)
	})
}

func (p SQLPool) take(ctx context.Context, use Use) (*sql.Conn, error) {
	if p.reserves(use) {
		select {
		case conn := <-p.reserved:
			if conn != nil {
				return conn, nil
			}
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	conn, err := p.Conn(ctx)
	if err != nil {
		if p.reserves(use) {
			p.reserved <- nil
		}
		return nil, p.Describe().Explain(err)
	}
	return conn, nil
}

func (p SQLPool) put(conn *sql.Conn, use Use, healthy bool) {
	if !healthy || !p.reserves(use) {
		_ = conn.Close()
		conn = nil
	}
	if p.reserves(use) {
		p.reserved <- conn
	}
}

// reserves includes a probe, whose failure would stop the renewals.
func (p SQLPool) reserves(use Use) bool {
	return p.reserved != nil && (use == ForRenewal || use == ForProbe)
}

// discard makes the pool close the connection.
func discard(conn *sql.Conn) {
	_ = conn.Raw(func(any) error { return driver.ErrBadConn })
}
