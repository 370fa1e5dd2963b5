package kafka

import (
	"container/list"
	"context"

	"github.com/twmb/franz-go/pkg/kgo"
)

// unknown is the position of a partition before its first commit or record.
const unknown = -1

// partition tracks the unfinished records of one assignment of a partition.
type partition struct {
	owned  context.Context
	revoke context.CancelFunc
	// unfinished holds, for each unfinished record in order, the position just before it.
	unfinished list.List
	bytes      int
	// pausedWith is the number of unfinished records when fetching paused, or 0 while it is active.
	pausedWith int
	// next is the position after the last fetched record.
	next      kgo.EpochOffset
	committed kgo.EpochOffset
	// end is the partition's last stable offset at the last fetch.
	end int64
	// suspended means that a rebalance has revoked it, and may return it. returned means that the
	// last one has.
	suspended, returned bool
	// retired means that its topic can no longer be read, and deleted that no process can read it.
	retired, deleted bool
}

func newPartition() *partition {
	p := &partition{}
	p.startAt(unknown)
	p.owned, p.revoke = context.WithCancel(context.Background())
	return p
}

func (p *partition) startAt(offset int64) {
	p.next = kgo.EpochOffset{Epoch: -1, Offset: offset}
	p.committed = p.next
}

// skipTo moves the fetch position up to the first retained offset, and returns the distance.
func (p *partition) skipTo(retained int64) int64 {
	lost := retained - p.next.Offset
	if p.next.Offset == unknown || lost <= 0 {
		return 0
	}
	p.next = kgo.EpochOffset{Epoch: -1, Offset: retained}
	return lost
}

// add tracks a record until finish is called with the result.
func (p *partition) add(record *kgo.Record, size int) *list.Element {
	entry := p.unfinished.PushBack(p.next)
	p.bytes += size
	p.pass(record)
	return entry
}

// pass moves the fetch position after record.
func (p *partition) pass(record *kgo.Record) {
	p.next = kgo.EpochOffset{Epoch: record.LeaderEpoch, Offset: record.Offset + 1}
}

func (p *partition) finish(entry *list.Element, size int) {
	p.unfinished.Remove(entry)
	p.bytes -= size
}

// committable returns the position before the first unfinished record.
func (p *partition) committable() kgo.EpochOffset {
	if first := p.unfinished.Front(); first != nil {
		return first.Value.(kgo.EpochOffset)
	}
	return p.next
}

func (p *partition) waiting() int64 {
	if p.next.Offset == unknown {
		return 0
	}
	return int64(p.unfinished.Len()) + max(p.end-p.next.Offset, 0)
}
