package nlm

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"net/netip"
	"slices"
	"strconv"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nlm"
	"github.com/strakefs/strake/internal/vfs"
)

// The names and limits of stored records. A host's record name ends with a hash of its address and name.
const (
	stateRecord   = "nlm/state" // this server's NSM state number, in decimal
	hostRecords   = "nlm/host/"
	maxRecord     = 60 << 10 // in bytes; a larger record is stored without its locks
	recordVersion = 1
)

// record is the JSON form of a monitored host. While the server runs, it lists only the volumes in which the
// host may have locks. A clean shutdown adds the exact locks, and that list is removed again before the host
// gets another monitored lock, so a crash never leaves an incomplete list.
type record struct {
	Version int              `json:"form"` // recordVersion; 0 means that no record is stored
	Name    string           `json:"name"`
	Addr    netip.Addr       `json:"addr"`
	Local   netip.Addr       `json:"local"`           // the server address that the host uses
	Volumes []fsapi.VolumeID `json:"volumes"`         // volumes in which it may have locks
	Exact   bool             `json:"exact,omitempty"` // Locks is complete
	Locks   []lockRecord     `json:"locks,omitempty"`
}

// lockRecord lists the ranges that one svid held on one file.
type lockRecord struct {
	Volume fsapi.VolumeID `json:"v"`
	Ino    fsapi.Ino      `json:"i"`
	Svid   uint32         `json:"s"`
	Ranges [][2]int64     `json:"r"` // first and last byte
}

// hash returns an identifier for the host that is stable across restarts.
func (k hostKey) hash() (m [nlm.PrivSize]byte) {
	sum := sha256.Sum256([]byte(k.addr.String() + "/" + k.name))
	copy(m[:], sum[:])
	return m
}

func (k hostKey) recordName() string {
	m := k.hash()
	return hostRecords + hex.EncodeToString(m[:])
}

// putRecord stores the record of a host. REQUIRES h.mu.
func (h *host) putRecord(ctx context.Context, r record) error {
	r.Version, r.Name, r.Addr, r.Local = recordVersion, h.name, h.addr, h.peer.local
	b, err := json.Marshal(r)
	if err == nil && len(b) > maxRecord {
		r.Exact, r.Locks = false, nil
		b, err = json.Marshal(r)
	}
	if err != nil {
		return err
	}
	if err := h.d.o.Records.PutSetting(ctx, h.recordName(), b); err != nil {
		return err
	}
	h.record = r
	return nil
}

// ensureRecord durably records that the host may have locks in volume, and starts monitoring the host. It
// must succeed before a lock is granted. REQUIRES h.mu.
func (h *host) ensureRecord(ctx context.Context, volume fsapi.VolumeID) error {
	upToDate := h.record.Version != 0 && !h.record.Exact && slices.Contains(h.record.Volumes, volume)
	if h.d.o.Records == nil || upToDate {
		return nil
	}
	if h.record.Version == 0 {
		if err := h.d.monitor.watch(ctx, h); err != nil {
			return err
		}
	}
	volumes := slices.Clone(h.record.Volumes)
	if !slices.Contains(volumes, volume) {
		volumes = append(volumes, volume)
	}
	return h.putRecord(ctx, record{Volumes: volumes})
}

// deleteRecord stops monitoring a host without locks, and deletes its record. REQUIRES h.mu.
func (h *host) deleteRecord() error {
	if h.record.Version == 0 {
		return nil
	}
	h.d.monitor.unwatch(h)
	if err := h.d.o.Records.DeleteSetting(context.Background(), h.recordName()); err != nil {
		return err
	}
	h.record = record{}
	return nil
}

// saveLocks records at shutdown the locks that the host holds or has yet to reclaim. Share reservations
// cannot be listed, so a host that has any gets a full grace period. REQUIRES h.mu.
func (h *host) saveLocks() error {
	if h.record.Version == 0 {
		return nil
	}
	locks := map[lockKey]vfs.Spans{}
	if o := h.d.grace.pendingFor(h.hostKey); o != nil {
		if o.unknown { // the stored record already covers whole volumes
			return nil
		}
		maps.Copy(locks, o.locks)
	}
	for key, f := range h.files {
		for svid, ss := range f.held {
			k := lockKey{key, svid}
			for _, s := range ss {
				locks[k] = locks[k].With(s)
			}
		}
	}
	if len(locks) == 0 && h.shares == 0 {
		return h.deleteRecord()
	}
	r := record{Volumes: h.record.Volumes, Exact: h.shares == 0}
	for k, ss := range locks {
		l := lockRecord{Volume: k.volume, Ino: k.ino, Svid: k.svid}
		for _, s := range ss {
			l.Ranges = append(l.Ranges, [2]int64{s.Start, s.End})
		}
		r.Locks = append(r.Locks, l)
	}
	if !r.Exact {
		r.Locks = nil
	}
	return h.putRecord(context.Background(), r)
}

// loadRecords restores the recorded hosts at startup, and begins the grace period if any of them had locks.
func (d *Door) loadRecords() error {
	if err := d.advanceState(); err != nil {
		return err
	}
	pending, volumes := map[hostKey]*pendingReclaims{}, map[hostKey][]fsapi.VolumeID{}
	var bad error
	err := d.o.Records.Settings(d.ctx, hostRecords, func(name string, value []byte) bool {
		var r record
		if err := json.Unmarshal(value, &r); err != nil {
			bad = fsapi.Errorf(fsapi.NotSupported, "cannot decode NLM host record %s, which may need a newer release: %w", name, err)
			return false
		}
		if r.Version != recordVersion {
			bad = fsapi.Errorf(fsapi.NotSupported, "NLM host record %s has format version %d; this release supports %d: use a newer one",
				name, r.Version, recordVersion)
			return false
		}
		h := d.lockHost(hostKey{r.Addr, r.Name})
		if h == nil {
			return false
		}
		defer h.mu.Unlock()
		h.recovered = true
		h.record = r
		h.peer = peer{addr: r.Addr, network: "udp", local: r.Local}
		o := &pendingReclaims{unknown: !r.Exact, locks: map[lockKey]vfs.Spans{}}
		for _, l := range r.Locks {
			var ss vfs.Spans
			for _, x := range l.Ranges {
				ss = ss.With(vfs.Span{Start: x[0], End: x[1]})
			}
			o.locks[lockKey{fileKey{l.Volume, l.Ino}, l.Svid}] = ss
		}
		if o.unknown || len(o.locks) > 0 {
			pending[h.hostKey], volumes[h.hostKey] = o, r.Volumes
		}
		return true
	})
	if err == nil {
		err = bad
	}
	if err == nil && len(pending) > 0 {
		d.grace.begin(pending, volumes, d.o.Reserve)
	}
	return err
}

// advanceState increases and stores the server's NSM state number, by which clients detect a restart. The
// number is odd, which means "up". It is at least the Unix time, so that it also grows if the record was lost
// or the machine ran a different status monitor before.
func (d *Door) advanceState() error {
	last := uint64(0)
	err := d.o.Records.Settings(d.ctx, stateRecord, func(_ string, value []byte) bool {
		last, _ = strconv.ParseUint(string(value), 10, 32) // an invalid value falls back to the time
		return true
	})
	if err != nil {
		return err
	}
	d.state = uint32(max(last+2, uint64(d.o.Clock.Now().Unix())) | 1)
	err = d.o.Records.PutSetting(d.ctx, stateRecord, strconv.AppendUint(nil, uint64(d.state), 10))
	if fsapi.KindOf(err) == fsapi.NoSpace { // a full store must still start
		return nil
	}
	return err
}
