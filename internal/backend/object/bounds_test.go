package object_test

import (
	"context"
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// endlessListing returns empty pages, each with a new token.
type endlessListing struct{ provider.API }

func (endlessListing) List(_ context.Context, _, _, token string) (provider.Page, error) {
	return provider.Page{Next: token + "x"}, nil
}

// growingObject is always larger than the reader's buffer.
type growingObject struct{ object.Store }

func (growingObject) Get(_ context.Context, _ string, _ int64, p []byte) (int, object.Object, error) {
	return len(p), object.Object{Size: int64(len(p))}, nil
}

func TestRepeatedRequestsEnd(t *testing.T) {
	s, err := provider.New(endlessListing{mem.New(mem.Options{})}, provider.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if err := s.List(t.Context(), "", "", func(object.Object) error { return nil }); !errors.Is(err, fsapi.NotSupported) {
		t.Errorf("list: %v", err)
	}
	if _, _, err := object.ReadAll(t.Context(), growingObject{s}, "x", 0, 8192); !errors.Is(err, fsapi.IO) {
		t.Errorf("read: %v", err)
	}
}
