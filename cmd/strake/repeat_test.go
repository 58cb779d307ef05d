package main

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// A move of a day costs a request a minute, and each state is shown once, without the advice to repeat the command.
func TestRepeatUntilDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		begun, requests := time.Now(), 0
		err := repeatUntilDone(t.Context(), &out, func() (string, error) {
			switch requests++; {
			case time.Since(begun) < time.Hour:
				return "2 segments are being rebuilt. 'strake drive list' shows when that is done: then run this command again", nil
			case time.Since(begun) < 24*time.Hour:
				return "its vote is moving: run this command again in some seconds", nil
			}
			return "", nil
		})
		if err != nil || requests > 24*60+60 || out.String() != "waiting: 2 segments are being rebuilt\nwaiting: its vote is moving\n" {
			t.Errorf("%v after %d requests, and it printed:\n%s", err, requests, &out)
		}
		if err := repeatUntilDone(t.Context(), &out, func() (string, error) { return "", fsapi.Busy }); !errors.Is(err, fsapi.Busy) {
			t.Errorf("a refusal ends it with %v", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if err := repeatUntilDone(ctx, &out, func() (string, error) { return "much", nil }); err == nil {
			t.Error("an interrupted wait succeeds")
		}
	})
}
