package checkpoint

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// usualKeyringBytes exceeds the size of a keyring with a few hundred volumes.
const usualKeyringBytes = 64 << 10

func keyringOn(ctx context.Context, d drive.Drive) ditto.File {
	return keyring.Twice(drive.SmallBlobs(drive.Uncached(ctx), d, usualKeyringBytes), nameKeyring)
}

// readKeyrings returns the distinct contents of both copies on each drive, damaged ones included.
func readKeyrings(ctx context.Context, drives []drive.Drive) ([][]byte, error) {
	var copies [][]byte
	var errs []error
	for _, d := range drives {
		f := keyringOn(ctx, d)
		valid := f.Valid
		f.Valid = func(b []byte) error {
			if !slices.ContainsFunc(copies, func(c []byte) bool { return bytes.Equal(c, b) }) {
				copies = append(copies, b)
			}
			return valid(b)
		}
		err := f.Load().Err
		errs = append(errs, fsapi.Wrap(fsapi.KindOf(err), err, "read the keyring on drive "+d.Info().Name))
	}
	if len(copies) > 0 {
		return copies, nil
	}
	if len(errs) == 0 {
		return nil, fsapi.Errorf(fsapi.NotExist, "no drive is there to read the keyring from")
	}
	return nil, errors.Join(errs...)
}

// writeKeyring replaces both copies on a drive, unless was is the current keyring, which it returns. was is "" if the drive's copy is
// not known: that is salvaged first. The Mirror calls it too, so calls take turns, or an older keyring could replace a newer one.
func (s *Shipper) writeKeyring(ctx context.Context, d drive.Drive, was string) (now []byte, err error) {
	v, _ := s.keyringLocks.LoadOrStore(d.Info().ID, make(chan struct{}, 1))
	mu := v.(chan struct{})
	if err := lock(ctx, mu); err != nil {
		return nil, err
	}
	defer unlock(mu)
	if was == "" && s.o.SalvageKeys != nil {
		copies, err := readKeyrings(ctx, []drive.Drive{d})
		if fsapi.IsInaccessible(err) { // it may be intact, and have keys that no other has (D28)
			return nil, err
		}
		for _, found := range copies {
			if err := s.o.SalvageKeys(ctx, found); err != nil {
				return nil, err
			}
		}
	}
	if now = s.o.Keyring(); now == nil || was == string(now) {
		return now, nil
	}
	if err := d.Replace(ctx, nameKeyring, now); err != nil {
		return nil, err
	}
	return now, d.Replace(ctx, nameKeyring+ditto.Suffix, now) // after a failure, the next call writes both
}

// VerifyKeyring checks both copies of the keyring on a drive. It returns fsapi.Corrupt if one is damaged or, once shipped
// says that they were written, missing, older than that or refused by valid. It may run concurrently with a Shipper.
func VerifyKeyring(ctx context.Context, d drive.Drive, shipped Status, valid func([]byte) bool) error {
	f := keyringOn(ctx, d)
	reads := &watchedReads{Store: f.Store}
	f.Store = reads
	damaged := func(what string) error {
		if reads.mediaErr != nil {
			return fsapi.Wrap(fsapi.Corrupt, reads.mediaErr, "a copy of the keyring is damaged")
		}
		return fsapi.Errorf(fsapi.Corrupt, "drive %s: %s", d.Info().Name, what)
	}
	written, unknown := keyring.Generation([]byte(shipped.keyrings[d.Info().ID]))
	if unknown != nil {
		if found := f.Load().Check(false); len(found) > 0 && !found[0].Lagging {
			return damaged(found[0].String())
		}
		return nil
	}
	for _, name := range []string{f.Name, f.Name + ditto.Suffix} {
		b, err := f.Store.Read(name)
		if err != nil && !fsapi.IsDamage(err) {
			return err
		}
		if generation, err := keyring.Generation(b); err != nil || generation < written || !valid(b) {
			return damaged(name + ": it is missing, damaged or outdated")
		}
	}
	return nil
}

// watchedReads is a ditto.Store that remembers a bad sector, of which a ditto.Finding has only the text.
type watchedReads struct {
	ditto.Store
	mediaErr error
}

// Read implements ditto.Store.
func (w *watchedReads) Read(name string) ([]byte, error) {
	data, err := w.Store.Read(name)
	if fsapi.IsMediaError(err) {
		w.mediaErr = err
	}
	return data, err
}
