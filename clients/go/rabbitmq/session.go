package rabbitmq

import (
	"context"
	"errors"
	"maps"
	"math"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"commitsend/internal/source"
)

const (
	defaultPrefetch = 256
	closeTimeout    = 2 * time.Second
	// A subscription that receives nothing for this long has nothing to read. The queue's length
	// would not show that, because another process may be its single active consumer.
	quietPeriod = time.Second
	// RabbitMQ closes a channel that holds a delivery for consumer_timeout, by default 30 minutes.
	// That would cancel the running handlers, so a prefetched message waits only this long for its own.
	maxWait = 5 * time.Minute
)

type session struct {
	source.Settings
	config
	// current stays open after Fetch returns, so that running handlers can acknowledge.
	current *subscription
}

type subscription struct {
	connection *amqp.Connection
	channel    *amqp.Channel
	deliveries <-chan amqp.Delivery
	closed     chan *amqp.Error
}

func (s *session) Fetch(ctx context.Context) {
	for tries, failures := 0, 0; s.Check(); tries++ {
		var err error
		if s.current, err = s.subscribeUntil(ctx, s.servers[tries%len(s.servers)]); err == nil {
			failures = 0
			err = s.receive(ctx, s.current)
		}
		if ctx.Err() != nil {
			return
		}
		s.current.close()
		s.current = nil
		s.Connected(false)
		s.Logger.Warn("cannot consume from RabbitMQ; reconnecting", "queue", s.queue, "error", err)
		failures++
		if !source.Sleep(ctx, source.OutageBackoff(failures)) {
			return
		}
	}
}

// subscribeUntil returns as soon as ctx ends. amqp091-go cannot cancel a connection attempt.
func (s *session) subscribeUntil(ctx context.Context, server string) (*subscription, error) {
	type result struct {
		sub *subscription
		err error
	}
	results := make(chan result)
	go func() {
		sub, err := s.subscribe(server)
		select {
		case results <- result{sub, err}:
		case <-ctx.Done():
			sub.close()
		}
	}()
	select {
	case r := <-results:
		return r.sub, r.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (s *session) subscribe(server string) (_ *subscription, err error) {
	// DialConfig writes to both of these.
	client := s.client
	client.TLSClientConfig = client.TLSClientConfig.Clone()
	client.Properties = maps.Clone(client.Properties)
	connection, err := amqp.DialConfig(server, client)
	if err != nil {
		return nil, err
	}
	sub := &subscription{connection: connection}
	defer func() {
		if err != nil {
			sub.close()
		}
	}()
	if sub.channel, err = connection.Channel(); err != nil {
		return nil, err
	}
	sub.closed = sub.channel.NotifyClose(make(chan *amqp.Error, 1))
	prefetch := min(max(defaultPrefetch, 2*s.Workers), s.MaxPending, math.MaxUint16)
	if s.prefetch != nil {
		prefetch = *s.prefetch
	}
	if err = sub.channel.Qos(prefetch, 0, false); err != nil {
		return nil, err
	}
	const autoAck, exclusive, noLocal, noWait = false, false, false, false
	sub.deliveries, err = sub.channel.Consume(
		s.queue, s.Consumer, autoAck, exclusive, noLocal, noWait, nil)
	if err != nil {
		return nil, err
	}
	return sub, nil
}

// receive submits deliveries until the subscription or ctx ends.
//
// It does not cancel the subscription at shutdown. A queue with a single active consumer would
// then send later messages to the next consumer, while this one still holds earlier ones.
func (s *session) receive(ctx context.Context, sub *subscription) error {
	owned, revoke := context.WithCancel(context.Background())
	quiet := time.After(quietPeriod)
	for {
		select {
		case <-quiet:
			s.Connected(true)
		case <-ctx.Done():
			// The deliveries stay owned until Close.
			go func() {
				<-sub.closed
				revoke()
			}()
			return ctx.Err()
		case d, ok := <-sub.deliveries:
			if !ok {
				revoke()
				return sub.cause()
			}
			tag := d.DeliveryTag
			done := func() {
				// An acknowledgement fails only with its channel, and the broker then redelivers.
				_ = sub.channel.Ack(tag, false)
			}
			m := toMessage(d, s.queue, s.IDHeader)
			s.Submit(source.Delivery{
				Message: m, NearLimit: isNearLimit(m), StartBy: time.Now().Add(maxWait), Owned: owned, Done: done,
			})
			s.Connected(true)
		}
	}
}

func (s *session) Waiting() *int64 { return nil }

func (s *session) Close(ctx context.Context) {
	if s.current == nil {
		return
	}
	// The server confirms the channel's closure after it has processed the acknowledgements.
	confirmed := make(chan error, 1)
	go func() { confirmed <- s.current.channel.Close() }()
	select {
	case <-confirmed:
	case <-ctx.Done():
	}
	s.current.close()
}

// cause returns why the deliveries have ended.
func (sub *subscription) cause() error {
	select {
	case err := <-sub.closed:
		if err != nil {
			return err
		}
	default:
	}
	return errors.New("the server cancelled the subscription")
}

// close disconnects, and the server requeues the unacknowledged messages. sub may be nil.
func (sub *subscription) close() {
	if sub != nil {
		_ = sub.connection.CloseDeadline(time.Now().Add(closeTimeout))
	}
}
