package client

import (
	"context"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

type askKey struct{}

// AskFirst returns a context in which Call does not make a change that lowers protection, but fails with an error for
// which NeedsConsent is true. A server of an earlier release makes the change.
func AskFirst(ctx context.Context) context.Context { return context.WithValue(ctx, askKey{}, true) }

// NeedsConsent reports whether a change was held back by AskFirst. The text of err then says what would be lost.
func NeedsConsent(err error) bool { return err != nil && fsapi.FieldOf(err) == api.ConfirmHeader }
