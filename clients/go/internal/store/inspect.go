package store

import (
	"context"
	"fmt"
	"strconv"
	"strings"
)

// Record notes that attempts begin, so that a crash can be traced to them. If a message has a
// stricter suspect limit than this one, it notes nothing and returns each message's limit.
func (c *Consumer) Record(ctx context.Context, records []*Record, suspectLimit int, alone bool) ([]int, error) {
	if !c.hasRuns {
		return nil, c.write(ctx, func(ctx context.Context, q Query) error {
			return c.call(ctx, q, "inbox_start", []any{c.Name, references(records), c.run, alone})
		})
	}
	result, err := c.inspect(ctx, "inbox_record", records, c.run, suspectLimit, alone)
	if err != nil || result == "" {
		return nil, err
	}
	var limits []int
	for text := range strings.SplitSeq(result, ",") {
		if limit, err := strconv.Atoi(text); err == nil {
			limits = append(limits, limit)
		}
	}
	if len(limits) != len(records) {
		return nil, unexpected("inbox_record", result, records)
	}
	return limits, nil
}

// Peek returns the verdicts that [Consumer.Claim] would return now. It removes a duplicate from the
// queue.
func (c *Consumer) Peek(ctx context.Context, records []*Record, recorded bool) ([]Verdict, error) {
	recorded = c.claimsAsRecorded(records, recorded)
	result, err := c.inspect(ctx, "inbox_peek", records, records[0].attemptsArg(), recorded)
	verdicts := parseVerdicts(result)
	if err == nil && len(verdicts) != len(records) {
		err = unexpected("inbox_peek", result, records)
	}
	return verdicts, err
}

// Draining reports for each of a broker's messages whether its key is about to leave the queue.
func (c *Consumer) Draining(ctx context.Context, records []*Record) ([]bool, error) {
	draining := make([]bool, len(records))
	if !c.hasRuns {
		return draining, nil
	}
	result, err := c.inspect(ctx, "inbox_draining", records)
	for i := range min(len(result), len(records)) {
		draining[i] = result[i] == '1'
	}
	return draining, err
}

// inspect commits a function that takes references and returns text.
func (c *Consumer) inspect(
	ctx context.Context, function string, records []*Record, more ...any,
) (result string, err error) {
	args := append([]any{c.Name, references(records)}, more...)
	err = c.callAlone(ctx, ForMaintenance, function, args, func(rows Rows) error { return rows.Scan(&result) })
	return result, c.dialect.hint(err, writerRole)
}

func unexpected(function, result string, records []*Record) error {
	return fmt.Errorf("%s returned %q for %d messages", function, result, len(records))
}
