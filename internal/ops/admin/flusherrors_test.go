package admin

import (
	"context"
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestLossMasksNoFlushFailure(t *testing.T) {
	lost := fsapi.Errorf(fsapi.Lost, "an old loss")
	for want, errs := range map[fsapi.Kind][]error{
		fsapi.Lost:     {nil, lost, lost},
		fsapi.TimedOut: {context.DeadlineExceeded, lost},
		fsapi.NoSpace:  {lost, errors.Join(lost, fsapi.NoSpace)},
	} {
		if err := joinFlushErrors(errs); fsapi.KindOf(err) != want || errors.Is(err, fsapi.Lost) != (want == fsapi.Lost) {
			t.Errorf("%v: got kind %v, want %v", err, fsapi.KindOf(err), want)
		}
	}
}
