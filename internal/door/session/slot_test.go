package session

import (
	"context"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/message"
)

// TestLateCall: a call whose answer the client has comes again, by an old connection. It is not made again, also where the one after it is to
// be sent otherwise.
func TestLateCall(t *testing.T) {
	s := &session{ctx: t.Context(), slots: map[uint32]*slot{}}
	made := map[uint64]int{}
	call := func(number uint64, answer error) error {
		_, err := s.runOnce(t.Context(), &message.Head{Slot: 1, Seq: number}, func(context.Context) (message.Message, error) {
			made[number]++
			return &message.Empty{}, answer
		})
		return err
	}
	if err := call(1, nil); err != nil {
		t.Fatal(err)
	}
	if err := call(2, errNotStaged); err != errNotStaged { //nolint:errorlint // it is never wrapped
		t.Fatal(err)
	}
	if err := call(1, nil); fsapi.KindOf(err) != fsapi.Invalid || made[1] != 1 {
		t.Errorf("made %d times: %v", made[1], err)
	}
	for range 2 {
		if err := call(2, nil); err != nil || made[2] != 2 {
			t.Errorf("after it was to be sent it was made %d times: %v", made[2]-1, err)
		}
	}
}
