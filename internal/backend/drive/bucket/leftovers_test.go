package bucket_test

import (
	"testing"

	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/mem"
)

func TestInitAfterFailedProbe(t *testing.T) {
	s := store(t, mem.New(mem.Options{}))
	_, err := object.PutBytes(t.Context(), s, object.ProbePrefix+"left", nil, object.Condition{})
	must(t, err)
	must(t, made(t, bucket.Options{Store: s}).Close())
}
