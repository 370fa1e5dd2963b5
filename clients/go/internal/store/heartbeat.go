package store

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf16"

	"github.com/google/uuid"

	"commitsend/internal/source"
)

const (
	maxReportBytes = 32 << 10
	// A broker's header can be of any length.
	maxTypeBytes = 255
)

// Backlog is what a process has not applied yet.
type Backlog struct {
	// Since is zero if nothing waits.
	Since time.Time
	// Messages is nil if the number is unknown.
	Messages *int64
}

// Report is the argument of inbox_run_report.
type Report struct {
	Source   string           `json:"source"`
	Topics   []string         `json:"topics"`
	Start    string           `json:"start,omitempty"`
	Workers  int              `json:"workers"`
	Running  int              `json:"running"`
	Oldest   []RunningMessage `json:"oldest"`
	Sequence *int64           `json:"sequence"`
	Types    []TypeCounts     `json:"types"`
}

// RunningMessage is the first message of a running handler.
type RunningMessage struct {
	ID     uuid.UUID `json:"id"`
	Type   string    `json:"type"`
	Millis int64     `json:"ms"`
}

// TypeCounts are one event type's totals since the process started.
type TypeCounts struct {
	Topic       string `json:"topic"`
	Type        string `json:"type"`
	Applied     int64  `json:"applied"`
	Failed      int64  `json:"failed"`
	TotalMillis int64  `json:"total_ms"`
	MaxMillis   int64  `json:"max_ms"`
}

// Response is the result of inbox_run_report.
type Response struct {
	Paused   bool
	Sequence *int64
	Warnings []string
}

// ReportedType is empty for a message without a type, to which a broker's format gives its topic.
func ReportedType(m source.Message) string {
	if name := source.TypeOf(m.Topic, m.Headers); name != m.Topic {
		return Truncate(name, maxTypeBytes)
	}
	return ""
}

// heartbeat is one transaction of [Consumer.Heartbeat]. report may be nil.
func (c *Consumer) heartbeat(
	ctx context.Context, event string, lost int64, backlog *Backlog, report *Report,
) (careful bool, response *Response, err error) {
	function, args := "inbox_heartbeat", []any{c.Name, c.Instance, event, lost}
	if c.hasRuns {
		function = "inbox_run_heartbeat"
		args = []any{c.Name, c.Instance, c.run, event, lost, ceilMillis(c.HeartbeatInterval)}
	} else if event == "stopping" {
		args[2] = "alive"
	}
	err = c.transact(ctx, ForRenewal, maintenanceTimeout, func(ctx context.Context, q Query) error {
		if backlog != nil {
			err := c.dialect.report(ctx, q, c.Name, orNull(backlog.Since), backlog.Messages, c.Instance)
			if err != nil {
				return err
			}
		}
		if err := c.call(ctx, q, function, args, &careful); err != nil || report == nil {
			return err
		}
		var text string
		if err := c.call(ctx, q, "inbox_run_report", []any{c.Name, c.run, report.encode()}, &text); err != nil {
			return err
		}
		return json.Unmarshal([]byte(text), &response)
	})
	return careful, response, err
}

// encode returns JSON that a database of any encoding accepts. Long names leave room for fewer types.
func (r Report) encode() string {
	for {
		// Strings and numbers cannot fail.
		plain, _ := json.Marshal(r)
		var text strings.Builder
		for _, unit := range utf16.Encode([]rune(string(plain))) {
			if unit <= unicode.MaxASCII {
				text.WriteByte(byte(unit))
			} else {
				fmt.Fprintf(&text, `\u%04x`, unit)
			}
		}
		if text.Len() <= maxReportBytes {
			return text.String()
		}
		if len(r.Types) == 0 {
			r.Topics = []string{}
		}
		r.Types = r.Types[:len(r.Types)/2]
	}
}
