package iam_test

import (
	"errors"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestRenewKey(t *testing.T) {
	ctx, clk := t.Context(), clocktest.NewManual(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC))
	is := func(got, want error) {
		t.Helper()
		if !errors.Is(got, want) {
			t.Fatalf("got %v, want %v", got, want)
		}
	}
	table, err := iam.Open(ctx, records{}, make([]byte, 32), clk)
	is(err, nil)
	is(table.CreateUser(ctx, iam.User{Name: "ann"}), nil)
	lasting, err := table.CreateKey(ctx, iam.AccessKey{User: "ann"})
	is(err, nil)
	is(table.RenewKey(ctx, lasting.ID, time.Hour), fsapi.Invalid)
	k, err := table.CreateKey(ctx, iam.AccessKey{User: "ann", Expires: clk.Now().Add(time.Minute)})
	is(err, nil)
	_, underWay, err := table.Key(k.ID)
	is(err, nil)

	is(table.RenewKey(ctx, k.ID, time.Hour), nil)
	is(table.RenewKey(ctx, k.ID, time.Second), nil) // which does not shorten it
	clk.Advance(59 * time.Minute)
	_, err = table.Current(underWay)
	is(err, nil)
	clk.Advance(time.Minute)
	_, err = table.Current(underWay)
	is(err, fsapi.Unauthorized)
	is(table.RenewKey(ctx, k.ID, time.Hour), fsapi.Invalid)

	k, err = table.CreateKey(ctx, iam.AccessKey{User: "ann", Expires: clk.Now().Add(time.Minute), Disabled: true})
	is(err, nil)
	is(table.RenewKey(ctx, k.ID, time.Hour), nil)
	_, _, err = table.Key(k.ID)
	is(err, fsapi.Unauthorized)
}
