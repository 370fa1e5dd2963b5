package consumer

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxCauses bounds a chain of errors, and maxLineRunes each line, so that texts leave room for frames.
	maxCauses    = 8
	maxLineRunes = 200
	// A dump of all goroutines stops the process briefly, so handlers that are stuck together share one.
	dumpLifetime = time.Second
	maxDumpBytes = 8 << 20
)

// callSite locates one call of the user's code, because Go's errors have no stack.
type callSite struct {
	// handler is the entry of the innermost function that the user has registered.
	handler   atomic.Uintptr
	goroutine atomic.Pointer[string]
}

type callSiteKey struct{}

// noteHandler names the function that a consumer is about to call with ctx.
func noteHandler(ctx context.Context, handler any) {
	if ctx == nil {
		// A test may call a table of handlers without one.
		return
	}
	if site, ok := ctx.Value(callSiteKey{}).(*callSite); ok {
		site.handler.Store(reflect.ValueOf(handler).Pointer())
	}
}

// enter runs in the call's goroutine.
func (c *callSite) enter(ctx context.Context) context.Context {
	var start [40]byte
	header, _, _ := strings.Cut(string(start[:runtime.Stack(start[:], false)]), "[")
	c.goroutine.Store(&header)
	return context.WithValue(ctx, callSiteKey{}, c)
}

// describe returns the handler's place, the chain of causes, and the innermost stack that a library
// such as pkg/errors has recorded.
func (c *callSite) describe(err error) string {
	var trace strings.Builder
	if f := runtime.FuncForPC(c.handler.Load()); f != nil {
		// A method value is a generated wrapper, which has no file.
		name, isMethod := strings.CutSuffix(f.Name(), "-fm")
		fmt.Fprintln(&trace, "handler", name)
		if file, line := f.FileLine(f.Entry()); !isMethod {
			fmt.Fprintf(&trace, "\t%s:%d\n", file, line)
		}
	}
	var stack string
	for n := 0; err != nil && n < maxCauses; n, err = n+1, errors.Unwrap(err) {
		fmt.Fprintf(&trace, "%T: %.*s\n", err, maxLineRunes, fmt.Sprint(err))
		if detail := strings.TrimPrefix(fmt.Sprintf("%+v", err), fmt.Sprint(err)); detail != "" {
			stack = detail
		}
	}
	for line := range strings.Lines(stack) {
		fmt.Fprintf(&trace, "%.*s\n", maxLineRunes, strings.TrimSuffix(line, "\n"))
	}
	return trace.String()
}

var dump struct {
	sync.Mutex
	text string
	at   time.Time
}

// stack returns where the call's goroutine is, or "" if that is unknown.
func (c *callSite) stack() string {
	header := c.goroutine.Load()
	if header == nil {
		return ""
	}
	start := "\n" + *header
	dump.Lock()
	defer dump.Unlock()
	if time.Since(dump.at) > dumpLifetime || !strings.Contains(dump.text, start) {
		buffer := make([]byte, maxDumpBytes)
		dump.text, dump.at = string(buffer[:runtime.Stack(buffer, true)]), time.Now()
	}
	_, rest, _ := strings.Cut(dump.text, start)
	stack, _, _ := strings.Cut(rest, "\n\n")
	return strings.Clone(stack)
}
