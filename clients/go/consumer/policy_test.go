package consumer

import (
	"encoding/json"
	"os"
	"testing"
	"time"

	"commitsend"
	"commitsend/internal/source"
	"commitsend/internal/store"
)

type storedVector struct {
	Payload, Key, Type string
	Headers            map[string]string
}

func TestPolicyMatchesTheVectors(t *testing.T) {
	var policy struct {
		Verdicts []struct {
			Letter   string
			Advanced bool
		}
		Splits []struct{ Batch, Limit int }
		Polls  []struct {
			Quiet int64 `json:"quiet_ms"`
			Wait  int64 `json:"wait_ms"`
		}
		FollowUps []struct {
			Name     string
			Handled  storedVector
			FollowUp storedVector `json:"follow_up"`
			Headers  map[string]string
		} `json:"follow_ups"`
	}
	document, err := os.ReadFile("../../conformance/vectors/policy.json")
	equal(t, err, nil)
	equal(t, json.Unmarshal(document, &policy), nil)
	equal(t, min(len(policy.Verdicts), len(policy.Splits), len(policy.Polls), len(policy.FollowUps)) > 0, true)

	for _, v := range policy.Verdicts {
		equal(t, store.Verdict(v.Letter[0]).Advances(), v.Advanced)
	}
	for _, v := range policy.Splits {
		jobs := make([]*job, v.Batch)
		for i := range jobs {
			jobs[i] = new(job)
		}
		split(jobs)
		equal(t, jobs[0].limit, v.Limit)
	}
	for _, v := range policy.Polls {
		quiet := traffic{rowsAt: time.Now()}
		equal(t, quiet.pause(quiet.rowsAt.Add(time.Duration(v.Quiet)*time.Millisecond)).Milliseconds(), v.Wait)
	}
	for _, v := range policy.FollowUps {
		t.Run(v.Name, func(t *testing.T) {
			handled := Message{Payload: []byte(v.Handled.Payload), Headers: v.Handled.Headers}
			handled.Key = source.DecodeKey(v.Handled.Key, handled.Headers)
			m := commitsend.Message{
				Topic: "t", Payload: []byte(v.FollowUp.Payload), Key: v.FollowUp.Key, Headers: v.FollowUp.Headers,
			}
			if v.FollowUp.Type != "" {
				m = m.WithType(v.FollowUp.Type)
			}
			// The handled message is the second of a batch.
			stored, err := store.Preview(store.WithHandled(t.Context(), Message{}, handled), m)
			equal(t, err, nil)
			equal(t, stored.Headers, v.Headers)
		})
	}
}

func TestOnlyAJobThatTheBrokerHasWaitedForMovesToTheQueue(t *testing.T) {
	now := time.Now()
	fresh, overdue := &job{startBy: now.Add(time.Second)}, &job{startBy: now.Add(-time.Second)}
	equal(t, deferOverdue([]*job{fresh, {}}, now), false)
	equal(t, deferOverdue([]*job{overdue, {suspectedCommit: new(store.Failure)}}, now), false)
	equal(t, deferOverdue([]*job{overdue, fresh}, now), true)
	equal(t, []bool{overdue.onlyMoves(), fresh.onlyMoves()}, []bool{true, true})
}
