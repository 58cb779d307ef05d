package meta

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// DriveRecord is the stored configuration of a drive. This package keeps names unique and does not interpret the other fields.
type DriveRecord struct {
	ID      fsapi.DriveID
	Name    string
	Kind    string // "dir", ...
	Where   string // a directory, or the address of a bucket
	Tier    string
	Domain  string // failure domain
	State   string // admin state: "online", "readonly", "draining" or "retired"
	Reserve int64  // bytes kept free
	// Keys are the sealed credentials of a bucket; "": none. Like RateSchedule, they are stored in a
	// setting beside the record.
	Keys string
	DriveLimits
}

// DriveLimits bound how a drive is used. 0 is no bound, or the default.
type DriveLimits struct {
	Quota    int64         // bytes that may be used
	Rate     int64         // bytes per second
	Calls    int           // concurrent calls
	Deadline time.Duration // of one call
	Spindown bool          // the disk may spin down while idle
	Cache    int64         // bytes of this drive that may be cached on a local disk
	// RateSchedule is the text of a units.Timetable. It is stored in a separate setting, so that older releases can
	// still decode the record.
	RateSchedule string
}

const driveVersion = 2

// Flag bits of a drive record.
const (
	driveSpindown = 1 << iota
	driveAll      = 1<<iota - 1
)

func appendDrive(b []byte, d *DriveRecord) []byte {
	b = append(b, driveVersion)
	for _, s := range []string{d.Name, d.Kind, d.Where, d.Tier, d.Domain, d.State} {
		b = putStr(b, s)
	}
	b = putInt(b, d.Reserve)
	var bits uint64
	if d.Spindown {
		bits |= driveSpindown
	}
	for _, n := range []uint64{uint64(d.Quota), uint64(d.Rate), uint64(d.Calls), uint64(d.Deadline), uint64(d.Cache), bits} {
		b = putUint(b, n)
	}
	return b
}

func decodeDrive(key, v []byte) (DriveRecord, error) {
	var r DriveRecord
	if len(key) != 9 {
		return r, corrupt(key, "bad key")
	}
	r.ID = fsapi.DriveID(keyU64(key, 1))
	d := newDecoder(v, driveVersion)
	for _, s := range []*string{&r.Name, &r.Kind, &r.Where, &r.Tier, &r.Domain, &r.State} {
		*s = d.str()
	}
	r.Reserve = d.int()
	r.Quota, r.Rate = d.size(), d.size()
	r.Calls, r.Deadline = int(d.u32()), time.Duration(d.size())
	r.Cache = d.size()
	r.Spindown = d.atMost(driveAll)&driveSpindown != 0
	return r, d.finish(key, "drive")
}

func driveKey(id fsapi.DriveID) []byte { return be64([]byte{tabDrive}, uint64(id)) }

// scheduleKey is the key of a drive's RateSchedule.
func scheduleKey(id fsapi.DriveID) []byte {
	return namedKey(tabSetting, "drive.rate-schedule."+id.String())
}

// bucketKeysKey is the key of a drive's Keys.
func bucketKeysKey(id fsapi.DriveID) []byte {
	return namedKey(tabSetting, bucketKeysSetting+id.String())
}

const bucketKeysSetting = "drive.keys."

// IsDriveKey reports whether ReadDrives needs a key.
func IsDriveKey(key []byte) bool {
	return len(key) > 0 && key[0] == tabDrive || bytes.HasPrefix(key, namedKey(tabSetting, "drive."))
}

// ReadDrives lists the drives by id, from metadata that need not be complete.
func ReadDrives(r kv.Reader) (list []DriveRecord, err error) {
	err = scanPrefix(r, []byte{tabDrive}, func(k, v []byte) (bool, error) {
		d, err := decodeDrive(k, v)
		list = append(list, d)
		return true, err
	})
	readSetting := func(key []byte) string {
		var text []byte
		if err == nil {
			text, _, err = r.Get(key)
		}
		return string(text)
	}
	for i := range list {
		d := &list[i]
		d.RateSchedule, d.Keys = readSetting(scheduleKey(d.ID)), readSetting(bucketKeysKey(d.ID))
	}
	return list, err
}

// putDriveSetting writes a setting that extends a drive record. "" deletes it.
func putDriveSetting(w kv.Tx, key []byte, value string) {
	if value == "" {
		w.Delete(key)
	} else {
		w.Put(key, []byte(value))
	}
}

// Drives lists the drives by id.
func (s *Store) Drives(ctx context.Context) ([]DriveRecord, error) {
	return view(ctx, s, ReadDrives)
}

// PutDrive durably adds or updates a drive. It returns fsapi.Exist if another drive has the name.
func (s *Store) PutDrive(ctx context.Context, d DriveRecord) error { return s.PutDrives(ctx, d) }

// PutDrives is like PutDrive for several drives, atomically. They may exchange names.
func (s *Store) PutDrives(ctx context.Context, list ...DriveRecord) error {
	names := map[string]fsapi.DriveID{}
	ids := map[fsapi.DriveID]bool{}
	for _, d := range list {
		if d.ID == 0 || d.Name == "" {
			return fsapi.Errorf(fsapi.Invalid, "a drive needs an id and a name")
		}
		if _, taken := names[d.Name]; taken {
			return fsapi.Errorf(fsapi.Exist, "two drives cannot both be named %q", d.Name)
		}
		names[d.Name], ids[d.ID] = d.ID, true
	}
	return s.update(ctx, kv.UpdateOptions{Sync: true}, func(w kv.Tx) error {
		err := scanPrefix(w, []byte{tabDrive}, func(k, v []byte) (bool, error) {
			o, err := decodeDrive(k, v)
			if _, taken := names[o.Name]; err == nil && taken && !ids[o.ID] {
				err = fsapi.Errorf(fsapi.Exist, "there is a drive %q already", o.Name)
			}
			return true, err
		})
		if err != nil {
			return err
		}
		for i := range list {
			d := &list[i]
			w.Put(driveKey(d.ID), appendDrive(nil, d))
			putDriveSetting(w, scheduleKey(d.ID), d.RateSchedule)
			putDriveSetting(w, bucketKeysKey(d.ID), d.Keys)
		}
		return nil
	})
}

// DeleteDrive durably deletes a drive's record. It returns fsapi.NotExist, or Busy if a scan of all segments finds a
// copy on the drive.
func (s *Store) DeleteDrive(ctx context.Context, id fsapi.DriveID) error {
	return s.update(ctx, kv.UpdateOptions{Sync: true}, func(w kv.Tx) error {
		_, ok, err := w.Get(driveKey(id))
		if err != nil {
			return err
		}
		if !ok {
			return fsapi.Errorf(fsapi.NotExist, "there is no drive %s", id)
		}
		err = scanPrefix(w, []byte{tabSegment}, func(k, v []byte) (bool, error) {
			seg, err := decodeSegment(k, v)
			if err != nil {
				return false, err
			}
			for _, c := range seg.Copies {
				if id != 0 && slices.Contains(c.Drives, id) {
					return false, fsapi.Errorf(fsapi.Busy, "drive %s holds a copy of segment %s", id, seg.ID)
				}
			}
			return true, nil
		})
		if err != nil {
			return err
		}
		w.Delete(driveKey(id))
		w.Delete(scheduleKey(id))
		w.Delete(bucketKeysKey(id))
		return nil
	})
}
