package meta

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// WholeVolume copies a volume as it is at present, with its snapshots, its trash and the records of its segments. It
// replaces what the restored metadata has under that id. The result is the volume's name, which gets a suffix if it is
// taken. To must not have used the volume, and Numbers must keep its id from being given out again.
func (c Carry) WholeVolume(ctx context.Context, id fsapi.VolumeID) (name string, err error) {
	rec, err := readVolume(c.From, id)
	if err != nil {
		return "", err
	}
	if err := c.clearVolume(ctx, id); err != nil {
		return "", err
	}
	prefixes := [][]byte{graceKeys(id), trashIndexKey(id), trashNotesKey(id), uploadsKey(nil, id), snapPeriodKeys(id)}
	for _, tab := range append([]byte(volumeTables), tabNumber) {
		if tab != tabJournal { // a frame comes with its chunk
			prefixes = append(prefixes, volKey(nil, tab, id))
		}
	}
	for _, prefix := range prefixes {
		if err := c.copyRecords(ctx, prefix); err != nil {
			return "", err
		}
	}
	err = c.To.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
		named := rec
		err := reserveVolumeName(w, named.Name, id)
		if errors.Is(err, fsapi.Exist) {
			suffix := fmt.Sprint("-moved-", id)
			named.Name = rec.Name[:min(len(rec.Name), fsapi.MaxName-len(suffix))] + suffix
			err = reserveVolumeName(w, named.Name, id)
		}
		name = named.Name
		w.Put(volKey(nil, tabVolume, id), appendVolume(nil, &named))
		return err
	})
	return name, err
}

// clearVolume deletes the name and the contents of a restored volume, if there is one.
func (c Carry) clearVolume(ctx context.Context, id fsapi.VolumeID) error {
	for from, more := []byte(nil), true; more; more = from != nil {
		var last []byte
		err := c.To.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
			rec, err := readVolume(w, id)
			if errors.Is(err, fsapi.NotExist) {
				return nil
			} else if err != nil {
				return err
			}
			w.Delete(namedKey(tabVolName, rec.Name))
			w.Delete(namedKey(tabSetting, receivingSetting(id)))
			w.Delete(volKey(nil, tabJournalBytes, id))
			last, err = reclaimTables(w, id, from, carryBatch)
			return err
		})
		if err != nil {
			return err
		}
		from = last
	}
	return nil
}

// copyRecords copies the present records with a prefix, in short transactions.
func (c Carry) copyRecords(ctx context.Context, prefix []byte) error {
	for from, end := prefix, prefixEnd(nil, prefix); from != nil; {
		keys, next, err := listKeys(c.From, from, end, carryBatch)
		if err != nil {
			return err
		}
		err = c.To.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
			for _, key := range keys {
				if err := c.copyRecord(w, key); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
		from = next
	}
	return nil
}

func (c Carry) copyRecord(w kv.Tx, key []byte) error {
	if IsCounter(key) { // an engine may ignore a plain value when it adds to it
		n, err := c.From.Counter(key)
		w.Add(key, n)
		return err
	}
	value, _, err := c.From.Get(key)
	if err != nil {
		return err
	}
	value = bytes.Clone(value)
	w.Put(key, value)
	if key[0] != tabChunk {
		return nil
	}
	chunk, err := decodeChunk(key, value)
	if err != nil {
		return err
	}
	_, err = c.putChunk(w, keyVolume(key), &chunk) // the check after the restore reports one that was lost before
	return err
}
