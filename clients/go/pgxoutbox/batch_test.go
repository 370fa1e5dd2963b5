package pgxoutbox

import (
	"context"
	"io"
	"net"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
)

// terminatedBehindPooler prepares one statement, and interrupts its rows with two FATAL errors.
func terminatedBehindPooler(socket net.Conn) {
	defer socket.Close()
	server := pgproto3.NewBackend(socket, socket)
	_, _ = server.ReceiveStartupMessage()
	server.Send(&pgproto3.AuthenticationOk{})
	server.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
	_ = server.Flush()
	awaitSync(server)
	server.Send(&pgproto3.ParseComplete{})
	server.Send(&pgproto3.ParameterDescription{})
	server.Send(&pgproto3.NoData{})
	server.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
	_ = server.Flush()
	awaitSync(server)
	server.Send(&pgproto3.BindComplete{})
	server.Send(&pgproto3.RowDescription{})
	for _, code := range []string{"57P01", "08P01"} {
		server.Send(&pgproto3.ErrorResponse{Severity: "FATAL", SeverityUnlocalized: "FATAL", Code: code})
	}
	_ = server.Flush()
	_, _ = io.Copy(io.Discard, socket)
}

func awaitSync(server *pgproto3.Backend) {
	for {
		message, err := server.Receive()
		if _, ok := message.(*pgproto3.Sync); ok || err != nil {
			return
		}
	}
}

func TestBatchWithTwoFatalErrorsReturnsAnError(t *testing.T) {
	config, err := pgx.ParseConfig("postgres://127.0.0.1/mock?sslmode=disable")
	if err != nil {
		t.Fatal(err)
	}
	config.DialFunc = func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go terminatedBehindPooler(server)
		return client, nil
	}
	conn, err := pgx.ConnectConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	batch := new(pgx.Batch)
	batch.Queue("select 1")
	if _, err := runBatch(t.Context(), conn, batch); err == nil || !conn.IsClosed() {
		t.Fatalf("error %v, closed %t", err, conn.IsClosed())
	}
}
