package listener

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"reflect"
	"strings"
	"time"
)

const (
	channel = "outbox_inbox"
	// A silently dropped connection is found after the sum of these. Until then, a message waits for
	// the fetch that runs every second.
	pingInterval    = 15 * time.Second
	responseTimeout = 10 * time.Second
	probeTimeout    = 2 * time.Second
	// maxMessageBytes is far above a notification's 8,000.
	maxMessageBytes = 1 << 20
)

// The types of PostgreSQL's protocol messages.
const (
	simpleQuery   = 'Q'
	terminate     = 'X'
	dataRow       = 'D'
	errorResponse = 'E'
	notification  = 'A'
	readyForQuery = 'Z'
)

// PgConn is a *pgconn.PgConn. Importing that type would link pgx into programs that use lib/pq.
type PgConn interface {
	PID() uint32
	Conn() net.Conn
	SyncConn(context.Context) error
	CleanupDone() chan struct{}
}

// Conn is a socket on which pgx has logged in. It reads the protocol itself, because database/sql
// frees a slot only by closing the driver's connection, which only the hijacked socket survives.
type Conn struct {
	socket net.Conn
	reader *bufio.Reader
	pid    uint32
	notify func(payload string)
	// heard is the channel of the last notification.
	heard string
}

// Hijack takes the socket of an idle connection, which pgx then regards as closed.
func Hijack(ctx context.Context, from PgConn) (*Conn, error) {
	if err := from.SyncConn(ctx); err != nil {
		return nil, err
	}
	conn := &Conn{socket: from.Conn(), reader: bufio.NewReader(from.Conn()), pid: from.PID()}
	results := reflect.ValueOf(from).MethodByName("Hijack").Call(nil)
	if err, failed := results[1].Interface().(error); failed {
		return nil, err
	}
	select {
	case <-from.CleanupDone():
	default:
		// A pgxpool would keep the slot for 15 s, waiting for a cleanup that never runs.
		close(from.CleanupDone())
	}
	return conn, nil
}

// checkDirect returns errPooler if the process id of the login is made up, as a pooler's is.
func (c *Conn) checkDirect() error {
	rows, err := c.query(fmt.Sprint("select 1 where pg_catalog.pg_backend_pid() = ", c.pid))
	if err == nil && rows == 0 {
		return errPooler
	}
	return err
}

// probe returns errPooler unless a notification reaches the connection while it is idle. send
// notifies a channel from another connection.
func (c *Conn) probe(send func(channel string) error) error {
	name := "outbox_probe_" + strings.ToLower(rand.Text())
	if _, err := c.query("listen " + name); err != nil {
		return err
	}
	err := send(name)
	for deadline := time.Now().Add(probeTimeout); err == nil && c.heard != name; {
		c.setTimeout(time.Until(deadline))
		if _, err = c.reader.Peek(1); err == nil {
			_, err = c.receive()
		} else if errors.Is(err, os.ErrDeadlineExceeded) {
			err = errPooler
		}
	}
	_, unlistened := c.query("unlisten " + name)
	return cmp.Or(err, unlistened)
}

func (c *Conn) listen() error {
	_, err := c.query("listen " + channel)
	return err
}

// wait receives one message, or checks the connection after a silence.
func (c *Conn) wait() error {
	c.setTimeout(pingInterval)
	_, err := c.reader.Peek(1)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		// Repeating it changes nothing, and shows the connection's purpose in pg_stat_activity.
		err = c.listen()
	} else if err == nil {
		_, err = c.receive()
	}
	return err
}

func (c *Conn) query(sql string) (rows int, err error) {
	err = c.send(simpleQuery, sql+"\x00")
	for kind := byte(0); err == nil && kind != readyForQuery; {
		if kind, err = c.receive(); kind == dataRow {
			rows++
		}
	}
	return rows, err
}

func (c *Conn) send(kind byte, body string) error {
	c.setTimeout(responseTimeout)
	header := binary.BigEndian.AppendUint32([]byte{kind}, uint32(4+len(body)))
	_, err := c.socket.Write(append(header, body...))
	return err
}

// receive reads a message, which is a type, a length that includes its own 4 bytes, and a body.
func (c *Conn) receive() (kind byte, err error) {
	c.setTimeout(responseTimeout)
	var header [5]byte
	if _, err := io.ReadFull(c.reader, header[:]); err != nil {
		return 0, err
	}
	kind, size := header[0], binary.BigEndian.Uint32(header[1:])-4
	if size > maxMessageBytes {
		return 0, fmt.Errorf("the server sent a message of %d bytes, and the limit is %d", size, maxMessageBytes)
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(c.reader, body); err != nil {
		return 0, err
	}
	switch kind {
	case notification:
		// The sender's process id precedes the channel.
		name, payload, _ := strings.Cut(string(body[min(4, size):]), "\x00")
		if c.heard = name; name == channel {
			c.notify(strings.TrimSuffix(payload, "\x00"))
		}
	case errorResponse:
		// The field M holds the text.
		_, text, _ := strings.Cut("\x00"+string(body), "\x00M")
		text, _, _ = strings.Cut(text, "\x00")
		err = errors.New(text)
	}
	return kind, err
}

// setTimeout leaves the error of a closed socket to the next read or write.
func (c *Conn) setTimeout(timeout time.Duration) { _ = c.socket.SetDeadline(time.Now().Add(timeout)) }

// close is safe during a read, and more than once.
func (c *Conn) close() {
	_ = c.send(terminate, "")
	_ = c.socket.Close()
}
