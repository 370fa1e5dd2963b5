package kafka

import (
	"testing"
	"time"
)

func TestSlowPartitionPausesAndLeavesRoomForOthers(t *testing.T) {
	s, client, hot := newFakeSession(t), newClient(t), map[string][]int32{"t": {0}}
	s.pauser = client
	s.onAssigned(t.Context(), nil, map[string][]int32{"t": {1}})
	s.fetch(0, 0, 8)
	now := time.Now()
	equal(t, s.isSlow(now, true), false)
	equal(t, s.isSlow(now.Add(sampleInterval), true), true)
	s.finished = 8
	equal(t, s.isSlow(now.Add(2*sampleInterval), true), false)

	s.pauseLargest()
	equal(t, []any{client.PauseFetchPartitions(nil), s.room()}, []any{hot, 4})
	for _, d := range s.deliveries[:4] {
		d.Done()
	}
	equal(t, len(client.PauseFetchPartitions(nil)), 0)

	s.pauseLargest()
	s.onLost(t.Context(), nil, hot)
	equal(t, []int{len(client.PauseFetchPartitions(nil)), s.room()}, []int{0, 8})
}
