package kafka

import (
	"context"
	"time"
)

const (
	// Fetching waits while the unfinished records have this size.
	maxPendingBytes = 64 << 20
	// A pause discards what the client has fetched, and a resumed partition waits for the current
	// request, for up to this long. So partitions pause only if their records last longer.
	sampleInterval = 500 * time.Millisecond
)

// pauser is a *kgo.Client.
type pauser interface {
	PauseFetchPartitions(map[string][]int32) map[string][]int32
	ResumeFetchPartitions(map[string][]int32)
}

// load is an amount of unfinished records.
type load struct{ records, bytes int }

func (l *load) add(records, bytes int) {
	l.records += records
	l.bytes += bytes
}

// awaitRoom returns how many records the next poll may take, or 0 if ctx ends.
func (s *session) awaitRoom(ctx context.Context) int {
	for ctx.Err() == nil {
		starved := s.Starved()
		s.mu.Lock()
		if s.room() == 0 && s.isSlow(time.Now(), starved) {
			s.pauseLargest()
		}
		room := s.room()
		s.mu.Unlock()
		if room > 0 {
			return room
		}
		select {
		case <-s.roomy:
		case <-time.After(sampleInterval / 4):
		case <-ctx.Done():
		}
	}
	return 0
}

// limit returns what the active partitions may hold. Paused records count half, so they always
// leave room, and the total stays within about twice the limits.
func (s *session) limit() load {
	return load{max(s.MaxPending-s.paused.records/2, 1), maxPendingBytes - s.paused.bytes/2}
}

// room is 0 until a poll is worthwhile.
func (s *session) room() int {
	limit := s.limit()
	room := limit.records - s.active.records
	if room <= limit.records/8 || s.active.bytes >= limit.bytes {
		return 0
	}
	return room
}

// isSlow reports whether a full buffer turns over so slowly that it holds up other partitions. That
// matters sooner if a worker is idle.
func (s *session) isSlow(now time.Time, starved bool) bool {
	elapsed, finished := now.Sub(s.sampledAt), s.finished
	if elapsed < sampleInterval {
		return false
	}
	s.sampledAt, s.finished = now, 0
	wasFull := elapsed < 2*sampleInterval
	return wasFull && (starved && finished < s.active.records || 8*finished < s.active.records)
}

// pauseLargest pauses the active partitions that hold more than their share.
func (s *session) pauseLargest() {
	var active []partitionID
	for id, p := range s.partitions {
		if p.pausedWith == 0 {
			active = append(active, id)
		}
	}
	total := s.active
	for _, id := range active {
		p := s.partitions[id]
		isLarge := p.unfinished.Len() > total.records/len(active)
		if total.bytes >= maxPendingBytes/2 {
			isLarge = p.bytes > total.bytes/len(active)
		}
		if isLarge {
			s.move(p, p.unfinished.Len())
			s.pauser.PauseFetchPartitions(map[string][]int32{id.topic: {id.number}})
		}
	}
}

// release accounts for a finished record. A paused partition resumes when half of it has finished.
func (s *session) release(id partitionID, p *partition, bytes int) {
	s.loadOf(p).add(-1, -bytes)
	if p.pausedWith == 0 {
		s.finished++
	} else if p.unfinished.Len() <= p.pausedWith/2 {
		s.resume(id, p)
	}
	s.offerRoom()
}

func (s *session) resume(id partitionID, p *partition) {
	if p.pausedWith > 0 {
		s.move(p, 0)
		s.pauser.ResumeFetchPartitions(map[string][]int32{id.topic: {id.number}})
	}
}

func (s *session) move(p *partition, pausedWith int) {
	s.loadOf(p).add(-p.unfinished.Len(), -p.bytes)
	p.pausedWith = pausedWith
	s.loadOf(p).add(p.unfinished.Len(), p.bytes)
}

func (s *session) loadOf(p *partition) *load {
	if p.pausedWith > 0 {
		return &s.paused
	}
	return &s.active
}

func (s *session) offerRoom() {
	if s.room() > 0 {
		select {
		case s.roomy <- struct{}{}:
		default:
		}
	}
}
