package keyring

import (
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/core/chunkid"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// The format and the hashes reach every copy of a keyring, and a copy from before the upgrade does not take them away.
func TestRaiseFormat(t *testing.T) {
	fsys := osfstest.NewMem(osfstest.MemOptions{})
	k, err := CreateInFormat(t.Context(), fsys, "keyring", Format14, Password(right, cheap))
	must(t, err)
	must(t, k.AddVolume(1, fsapi.CipherAES256GCM, chunkid.SHA256))
	if err := k.AddVolume(2, fsapi.CipherNone, chunkid.BLAKE3); !errors.Is(err, fsapi.NotSupported) || k.BlockFrames() {
		t.Fatalf("format 14 allows what is new: %v", err)
	}
	before := k.Bytes()
	must(t, k.RaiseFormat(Format15))
	must(t, k.RaiseFormat(Format14))
	if was, is := before[offVersion], k.Bytes()[offVersion]; was != 2 || is != 3 {
		t.Errorf("the file's version went from %d to %d", was, is)
	}
	must(t, k.AddVolume(2, fsapi.CipherNone, chunkid.BLAKE3))
	old, err := k.OpenCopy(t.Context(), before) // without the password
	must(t, err)

	for name, open := range map[string]func() (*Keyring, error){
		"file":            func() (*Keyring, error) { return Open(fsys, "keyring", right) },
		"another node":    func() (*Keyring, error) { return Import(k.Export()) },
		"restored backup": func() (*Keyring, error) { return Merge(old, k) },
		"older drive":     func() (*Keyring, error) { return Merge(k, old) },
	} {
		got, err := open()
		must(t, err)
		first, err1 := got.Hash(1)
		second, err2 := got.Hash(2)
		if must(t, errors.Join(err1, err2)); !got.BlockFrames() || first != chunkid.SHA256 || second != chunkid.BLAKE3 {
			t.Errorf("%s: format %d with %v and %v", name, got.Format(), first, second)
		}
	}
}
