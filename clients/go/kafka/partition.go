package kafka

import (
	"container/list"
	"context"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A partition is paused when its unfinished records reach either limit, and resumed at half.
const (
	maxUnfinishedRecords = 1000
	maxUnfinishedBytes   = 8 << 20
)

// partition tracks the unfinished records of one assignment of a partition.
type partition struct {
	owned  context.Context
	revoke context.CancelFunc
	// unfinished holds, for each unfinished record in order, the position just before it.
	unfinished list.List
	bytes      int
	// next is the position after the last fetched record.
	next      kgo.EpochOffset
	committed kgo.EpochOffset
	// end is the partition's last stable offset at the last fetch.
	end    int64
	paused bool
}

func newPartition(firstOffset int64) *partition {
	start := kgo.EpochOffset{Epoch: -1, Offset: firstOffset}
	p := &partition{next: start, committed: start}
	p.owned, p.revoke = context.WithCancel(context.Background())
	return p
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

func (p *partition) isFull() bool {
	return p.unfinished.Len() >= maxUnfinishedRecords || p.bytes >= maxUnfinishedBytes
}

func (p *partition) hasRoom() bool {
	return p.unfinished.Len() <= maxUnfinishedRecords/2 && p.bytes <= maxUnfinishedBytes/2
}

func (p *partition) waiting() int64 {
	return int64(p.unfinished.Len()) + max(p.end-p.next.Offset, 0)
}
