package store

import (
	"context"
	"reflect"
)

type txKey struct{}

// WithTx returns the context of a handler that runs in tx. A test may pass nil or a delivery, which
// are no transactions.
func WithTx(ctx context.Context, tx any) context.Context {
	if IsNil(tx) || reflect.TypeOf(tx).ConvertibleTo(reflect.TypeFor[*Closing]()) {
		return ctx
	}
	return context.WithValue(ctx, txKey{}, tx)
}

// TxFrom returns the transaction of [WithTx], or nil.
func TxFrom(ctx context.Context) any { return ctx.Value(txKey{}) }
