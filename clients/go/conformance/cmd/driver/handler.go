package main

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"commitsend"
	"commitsend/consumer"
	"commitsend/mysqloutbox"
	"commitsend/pgxoutbox"
)

var errRequested = errors.New("the scenario asked for a failure")

// transaction is what the handler needs of either database.
type transaction struct {
	apply       func(ctx context.Context, args ...any) (result string, err error)
	exec        func(ctx context.Context, statement string, args ...any) error
	enqueue     func(ctx context.Context, m commitsend.Message) error
	placeholder string
}

// pgxSession and sqlSession are a transaction or a pool.
type pgxSession interface {
	pgxoutbox.Querier
	QueryRow(context.Context, string, ...any) pgx.Row
	Exec(context.Context, string, ...any) (pgconn.CommandTag, error)
}

type sqlSession interface {
	QueryRowContext(context.Context, string, ...any) *sql.Row
	ExecContext(context.Context, string, ...any) (sql.Result, error)
}

func onPostgres[Session pgxSession](tx Session) transaction {
	const apply = "select apply($1::uuid, $2::text, $3::bytea, $4::bytea, $5::int, $6::boolean, $7::text)"
	return transaction{
		apply: func(ctx context.Context, args ...any) (result string, err error) {
			err = tx.QueryRow(ctx, apply, args...).Scan(&result)
			return result, err
		},
		exec: func(ctx context.Context, statement string, args ...any) error {
			_, err := tx.Exec(ctx, statement, args...)
			return err
		},
		enqueue: func(ctx context.Context, m commitsend.Message) (err error) {
			if open, ok := any(tx).(pgx.Tx); ok {
				_, err = pgxoutbox.Enqueue(ctx, open, m)
			} else {
				_, err = pgxoutbox.EnqueueWithoutTx(ctx, tx, []commitsend.Message{m})
			}
			return err
		},
		placeholder: "$1::int",
	}
}

func onMySQL[Session sqlSession](tx Session) transaction {
	return transaction{
		apply: func(ctx context.Context, args ...any) (result string, err error) {
			// A prepared call of a function can fail with error 1615 while other tests create routines.
			literals := make([]string, len(args))
			for i, arg := range args {
				if literals[i], err = mysqlLiteral(arg); err != nil {
					return "", err
				}
			}
			err = tx.QueryRowContext(ctx, "select apply("+strings.Join(literals, ", ")+")").Scan(&result)
			return result, err
		},
		exec: func(ctx context.Context, statement string, args ...any) error {
			_, err := tx.ExecContext(ctx, statement, args...)
			return err
		},
		enqueue: func(ctx context.Context, m commitsend.Message) (err error) {
			switch session := any(tx).(type) {
			case *sql.Tx:
				_, err = mysqloutbox.Enqueue(ctx, session, m)
			case *sql.DB:
				_, err = mysqloutbox.EnqueueWithoutTx(ctx, session, []commitsend.Message{m})
			}
			return err
		},
		placeholder: "?",
	}
}

func mysqlLiteral(arg any) (string, error) {
	value, err := driver.DefaultParameterConverter.ConvertValue(arg)
	switch value := value.(type) {
	case string:
		return fmt.Sprintf("_utf8mb4 x'%x'", value), nil
	case []byte:
		if value != nil {
			return fmt.Sprintf("x'%x'", value), nil
		}
	case int64, bool:
		return fmt.Sprint(value), nil
	}
	return "null", err
}

// prepare prints the message's lines, and does the steps in its payload.
func prepare(ctx context.Context, m consumer.Message) (err error) {
	fmt.Printf("type %s %s\nhandler %[1]s\n", m.ID, m.Type())
	defer fmt.Println("end", m.ID)
	var steps struct {
		SleepMillis float64 `json:"sleep_ms"`
		WaitFor     string  `json:"wait_for"`
	}
	// Any other payload has no steps.
	_ = json.Unmarshal(m.Payload, &steps)
	if steps.SleepMillis > 0 {
		err = sleep(ctx, time.Duration(steps.SleepMillis*float64(time.Millisecond)))
	}
	for err == nil && steps.WaitFor != "" {
		if _, missing := os.Stat(steps.WaitFor); missing == nil {
			break
		}
		err = sleep(ctx, 20*time.Millisecond)
	}
	if err != nil {
		fmt.Println("cancelled", m.ID)
	}
	return err
}

func sleep(ctx context.Context, duration time.Duration) error {
	select {
	case <-time.After(duration):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func apply(ctx context.Context, tx transaction, m consumer.Message) error {
	var header any
	if value, ok := m.Headers["x"]; ok {
		header = strings.ReplaceAll(value, "\x00", "")
	}
	result, err := tx.apply(ctx,
		m.ID, m.Topic, m.Key, append([]byte{}, m.Payload...), m.Attempt, m.Tombstone, header)
	if err != nil {
		return err
	}
	switch action, statements, _ := strings.Cut(result, " "); action {
	case "fail":
		return errRequested
	case "fail-with":
		return errors.New(statements + "\x00")
	case "permanent":
		return consumer.Permanent(errRequested)
	case "unavailable":
		return consumer.Unavailable(errors.New("the scenario asked for an outage"))
	case "retry-after":
		millis, err := strconv.ParseFloat(statements, 64)
		if err != nil {
			return err
		}
		return consumer.RetryAfter(time.Duration(millis*float64(time.Millisecond)), nil)
	case "swallow":
		_ = tx.exec(ctx, "select 1/0")
	case "mistake":
		return tx.exec(ctx, "select "+tx.placeholder, 1, 2)
	case "sql", "sql-fail":
		for statement := range strings.SplitSeq(statements, ";;") {
			if err := tx.exec(ctx, statement); err != nil {
				return err
			}
		}
		if action == "sql-fail" {
			return errRequested
		}
	case "follow-up":
		return tx.enqueue(ctx, commitsend.Message{
			Topic: "follow-up", Key: "follow-up", Payload: map[string]bool{"follows": true},
			Headers: maps.Clone(m.Headers),
		})
	case "crash":
		if err := syscall.Kill(os.Getpid(), syscall.SIGKILL); err != nil {
			return err
		}
		fallthrough
	case "hang":
		time.Sleep(time.Hour)
	}
	return nil
}
