package pod

import (
	"context"
	"errors"
	"maps"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// oneSecret is every Secret of a namespace.
type oneSecret map[string]string

func (s oneSecret) Get(context.Context, string) (map[string]string, error) { return maps.Clone(s), nil }

func (s oneSecret) Patch(_ context.Context, _ string, keys map[string]string) error {
	maps.Copy(s, keys)
	return nil
}

// An empty volume becomes a store only in the first pod of a new installation: a second store would split the cluster.
func TestOnlyOnePodCreatesAStore(t *testing.T) {
	for _, c := range []struct {
		pod    string
		secret oneSecret
		want   string
	}{
		{"s-0", oneSecret{}, "create"},
		{"s-1", oneSecret{}, "wait"},
		{"s-0", oneSecret{keyCluster: "id"}, "wait"},
		{"s-1", oneSecret{keyCluster: "id", "s-2": "other"}, "wait"},
		{"s-1", oneSecret{keyCluster: "id", "s-1": "invite"}, "invite"},
		{"s-0", oneSecret{keyCluster: "id", "s-0": "strake cluster join invite\n"}, "invite"},
	} {
		p, err := New(Options{Name: c.pod, Replicas: 3, Secrets: c.secret, Getenv: func(string) string { return "192.0.2.1" }})
		if err != nil {
			t.Fatal(err)
		}
		got := "create"
		if p.joinOnce(t.Context(), func(invite string) error { got = invite; return nil }) != nil {
			got = "wait"
		}
		if got != c.want {
			t.Errorf("%s with %v: %s, want %s", c.pod, c.secret, got, c.want)
		}
	}
}

func TestScalingIsRefused(t *testing.T) {
	if _, err := New(Options{Name: "s-1", Replicas: 1, Getenv: func(string) string { return "192.0.2.1" }}); !errors.Is(err, fsapi.Invalid) {
		t.Errorf("a second pod of a single server: %v", err)
	}
}
