package keyring

import (
	"errors"
	"maps"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/core/chunkid"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// twins returns two independent copies of a keyring that has volume 1.
func twins(t *testing.T) (a, b *Keyring) {
	t.Helper()
	a = create(t, osfstest.NewMem(osfstest.MemOptions{}))
	must(t, a.AddVolume(1, fsapi.CipherAES256GCM, chunkid.BLAKE3))
	fsys := osfstest.NewMem(osfstest.MemOptions{})
	must(t, replace(fsys, "keyring", a.Bytes()))
	b, err := Open(fsys, "keyring", right)
	must(t, err)
	return a, b
}

func TestMerge(t *testing.T) {
	const changed = "another password"
	nothing := func(*Keyring) error { return nil }
	rotate := func(k *Keyring) error { _, err := k.NewVersion(1); return err }
	passwd := func(k *Keyring) error { return k.ChangePassword(right, []byte(changed), cheap) }
	prune := func(k *Keyring) error { return errors.Join(rotate(k), k.DropVersion(1, 1), passwd(k)) }
	grow := func(k *Keyring) error { return k.AddVolume(2, fsapi.CipherXChaCha20, chunkid.BLAKE3) }
	for name, c := range map[string]struct {
		used, other func(*Keyring) error
		password    string
		without     string
	}{
		"other has pruned a key":      {nothing, prune, changed, ""},
		"a pruned key stays away":     {prune, nothing, changed, "b1"},
		"equal generations":           {passwd, rotate, changed, ""},
		"an older copy has a volume":  {prune, grow, changed, "b1"},
		"two keys under one version":  {rotate, prune, string(right), ""},
		"two volumes with one number": {grow, grow, string(right), ""},
	} {
		t.Run(name, func(t *testing.T) {
			used, other := twins(t)
			must(t, errors.Join(c.used(used), c.other(other)))
			want := keys(t, other)
			maps.Copy(want, keys(t, used))
			delete(want, c.without)
			merged, err := Merge(used, other)
			must(t, errors.Join(err, used.Close(), other.Close()))
			reopened, err := ParseWith(t.Context(), merged.Bytes(), Password([]byte(c.password), Params{}))
			must(t, err)
			for _, k := range []*Keyring{merged, reopened} {
				if diff := cmp.Diff(want, keys(t, k)); diff != "" {
					t.Error(diff)
				}
			}
			if !cmp.Equal(Newest([][]byte{used.Bytes(), other.Bytes(), merged.Bytes()}), merged.Bytes()) {
				t.Error("a recovery would prefer a copy from before the merge")
			}
		})
	}
}

func TestAddMissing(t *testing.T) {
	k, later := twins(t)
	_, err := later.NewVersion(1)
	must(t, errors.Join(err, later.AddVolume(2, fsapi.CipherAES256GCM, chunkid.BLAKE3)))
	found, err := k.OpenCopy(t.Context(), later.Bytes())
	must(t, err)
	for _, want := range []bool{true, false} {
		if added, conflict, err := k.AddMissing(found); added != want || conflict || err != nil {
			t.Fatalf("added %v, conflict %v, %v", added, conflict, err)
		}
	}
	must(t, found.Close())
	if diff := cmp.Diff(keys(t, later), keys(t, k)); diff != "" {
		t.Error(diff)
	}
	foreign, _ := twins(t)
	if _, err := k.OpenCopy(t.Context(), foreign.Bytes(), Password(right, Params{})); !errors.Is(err, fsapi.Invalid) {
		t.Errorf("the keyring of another store: %v", err)
	}
}
