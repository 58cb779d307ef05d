package client

import (
	"context"
	"errors"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
)

// Batch applies all operations atomically. Their paths and targets may hold any bytes. Here and in all other
// methods, the volume "" is the default one.
func (c *Client) Batch(ctx context.Context, volume string, ops ...api.BatchOp) error {
	req := api.Batch{Volume: volume, Ops: make([]api.BatchOp, len(ops))}
	for i, op := range ops {
		moveToRaw(&op.Path, &op.RawPath)
		moveToRaw(&op.To, &op.RawTo)
		moveToRaw(&op.Target, &op.RawTarget)
		req.Ops[i] = op
	}
	_, err := Invoke(ctx, c, apiv1.Batch, req)
	if errors.Is(err, errAnswerLost) {
		return nil
	}
	return err
}

// moveToRaw moves a name that is not valid UTF-8, which JSON would corrupt, into its raw field.
func moveToRaw(text *string, raw *[]byte) {
	if !utf8.ValidString(*text) {
		*text, *raw = "", []byte(*text)
	}
}
