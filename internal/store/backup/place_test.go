package backup

import (
	"context"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/backend/object/provider"
)

// beforeList runs a function before its first listing, which bucket.Init makes just before it writes.
type beforeList struct {
	object.Store
	run func()
}

func (s beforeList) List(ctx context.Context, prefix, after string, fn func(object.Object) error) error {
	s.run()
	return s.Store.List(ctx, prefix, after, fn)
}

// A server that fails to open its place retries only after seconds, in which a copy of the store could take the place.
func TestPlaceMadeTwiceAtOnce(t *testing.T) {
	store, err := mem.New(mem.Options{}).Open(provider.Options{})
	if err != nil {
		t.Fatal(err)
	}
	owner := &identity.Owner{Store: identity.StoreID{'a'}}
	open := func(s object.Store) {
		if _, err := openBackupStore(t.Context(), s, "mem://", owner, nil); err != nil {
			t.Error(err)
		}
	}
	open(beforeList{store, sync.OnceFunc(func() { open(store) })})
}
