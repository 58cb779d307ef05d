package keyring

import (
	"bytes"
	"errors"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/strakefs/strake/internal/core/chunkid"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// A group with a password of its own is converted, misses a change, and catches up.
func TestSharedMaster(t *testing.T) {
	for _, format := range []Format{Format14, Format15} {
		ctx, dir, kit := t.Context(), t.TempDir(), NewRecoveryKey().KEK()
		old, fresh, own := Password(right, cheap), Password([]byte("fresh"), cheap), Password([]byte("own"), cheap)
		first, err := CreateInFormat(ctx, osfs.OS{}, filepath.Join(dir, "first"), format, old, kit)
		must(t, err)
		group, err := CreateInFormat(ctx, osfs.OS{}, filepath.Join(dir, "group"), Format15, own)
		must(t, err)
		unshared, err := ParseWith(ctx, first.Bytes(), old)
		must(t, errors.Join(err, group.AddVolume(1, fsapi.CipherAES256GCM, chunkid.SHA256), first.ShareMaster()))
		want := keys(t, group)
		opens := func(what string, kek KEK, should bool) {
			t.Helper()
			k, err := ParseWith(ctx, group.Bytes(), kek)
			if should && (err != nil || !reflect.DeepEqual(keys(t, k), want)) || !should && !errors.Is(err, fsapi.Unauthorized) {
				t.Errorf("format %d, %s: %v", format, what, err)
			}
		}

		leaked := first.Master()
		_, err = group.Reseal(leaked)
		must(t, err)
		opens("an older kit", kit, true)
		opens("its former password", own, false)

		must(t, errors.Join(first.Wrap(ctx, fresh), first.Unwrap(ctx, kit.Name(), leaked.KEK(), fresh)))
		restored, err := Merge(unshared, first)
		must(t, err)
		opens("a later master key", restored.Master().KEK(), true)
		if plain, _ := first.Export(); restored.Format() != format || bytes.Contains(plain, leaked.Keys[:keyLen]) {
			t.Errorf("format %d became %d, or the export has a master key", format, restored.Format())
		}

		for _, should := range []bool{true, false} {
			if changed, err := group.Reseal(first.Master()); err != nil || changed != should {
				t.Errorf("changed %v, %v", changed, err)
			}
		}
		opens("the new password", fresh, true)
		opens("the old password", old, false)
		opens("a revoked kit", kit, false)
		opens("the old master key", leaked.KEK(), false)
	}
}
