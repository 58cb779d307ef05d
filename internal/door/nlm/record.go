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

// The names of records. A host's ends with a hash of its address and name.
const (
	stateRecord = "nlm/state" // of this server's status monitor, in decimal
	hostRecords = "nlm/host/"
	maxRecord   = 60 << 10 // bytes; one that would be larger does not list locks
	recordForm  = 1
)

// record is what is known of a host after a restart, as JSON.
type record struct {
	Form    int              `json:"form"` // recordForm; 0: there is no record
	Name    string           `json:"name"`
	Addr    netip.Addr       `json:"addr"`
	Local   netip.Addr       `json:"local"`           // by which it knows the server
	Volumes []fsapi.VolumeID `json:"volumes"`         // where it has locks
	Exact   bool             `json:"exact,omitempty"` // Locks are all there are
	Locks   []lockRecord     `json:"locks,omitempty"`
}

// lockRecord is what an owner had of a file.
type lockRecord struct {
	Volume fsapi.VolumeID `json:"v"`
	Ino    fsapi.Ino      `json:"i"`
	Svid   uint32         `json:"s"`
	Ranges [][2]int64     `json:"r"` // first and last byte
}

// mark is a number for a host that stays the same after a restart.
func (k hostKey) mark() (m [nlm.PrivSize]byte) {
	sum := sha256.Sum256([]byte(k.addr.String() + "/" + k.name))
	copy(m[:], sum[:])
	return m
}

func (k hostKey) recordName() string {
	m := k.mark()
	return hostRecords + hex.EncodeToString(m[:])
}

// put stores the record of a host. REQUIRES h.mu.
func (h *host) put(ctx context.Context, r record) error {
	r.Form, r.Name, r.Addr, r.Local = recordForm, h.name, h.addr, h.peer.local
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

// note makes durable that a host has locks in a volume, before it gets one. REQUIRES h.mu.
func (h *host) note(ctx context.Context, volume fsapi.VolumeID) error {
	upToDate := h.record.Form != 0 && !h.record.Exact && slices.Contains(h.record.Volumes, volume)
	if h.d.o.Records == nil || upToDate {
		return nil
	}
	if h.record.Form == 0 {
		if err := h.d.monitor.watch(ctx, h); err != nil {
			return err
		}
	}
	volumes := slices.Clone(h.record.Volumes)
	if !slices.Contains(volumes, volume) {
		volumes = append(volumes, volume)
	}
	return h.put(ctx, record{Volumes: volumes})
}

// erase removes the record of a host without locks. REQUIRES h.mu.
func (h *host) erase() error {
	if h.record.Form == 0 {
		return nil
	}
	h.d.monitor.unwatch(h)
	if err := h.d.o.Records.DeleteSetting(context.Background(), h.recordName()); err != nil {
		return err
	}
	h.record = record{}
	return nil
}

// part notes which locks a host has as the server ends, for it to reclaim. REQUIRES h.mu.
func (h *host) part() error {
	if h.record.Form == 0 {
		return nil
	}
	had := map[lockKey]vfs.Spans{}
	if o := h.d.grace.left(h.hostKey); o != nil {
		if o.all { // as is noted
			return nil
		}
		maps.Copy(had, o.locks)
	}
	for key, f := range h.files {
		for svid, ss := range f.held {
			k := lockKey{key, svid}
			for _, s := range ss {
				had[k] = had[k].With(s)
			}
		}
	}
	if len(had) == 0 && h.shares == 0 {
		return h.erase()
	}
	r := record{Volumes: h.record.Volumes, Exact: h.shares == 0}
	for k, ss := range had {
		l := lockRecord{Volume: k.volume, Ino: k.ino, Svid: k.svid}
		for _, s := range ss {
			l.Ranges = append(l.Ranges, [2]int64{s.Start, s.End})
		}
		r.Locks = append(r.Locks, l)
	}
	if !r.Exact {
		r.Locks = nil
	}
	return h.put(context.Background(), r)
}

// recall reads who had locks when the server ended, and reserves them.
func (d *Door) recall() error {
	if err := d.advance(); err != nil {
		return err
	}
	owed, volumes := map[hostKey]*debt{}, map[hostKey][]fsapi.VolumeID{}
	var bad error
	err := d.o.Records.Settings(d.ctx, hostRecords, func(name string, value []byte) bool {
		var r record
		if err := json.Unmarshal(value, &r); err != nil {
			bad = fsapi.Errorf(fsapi.NotSupported, "cannot decode NLM host record %s, which may need a newer release: %w", name, err)
			return false
		}
		if r.Form != recordForm {
			bad = fsapi.Errorf(fsapi.NotSupported, "NLM host record %s has format version %d; this release supports %d: use a newer one",
				name, r.Form, recordForm)
			return false
		}
		h := d.host(hostKey{r.Addr, r.Name})
		if h == nil {
			return false
		}
		defer h.mu.Unlock()
		h.had = true
		h.record = r
		h.peer = peer{addr: r.Addr, network: "udp", local: r.Local}
		o := &debt{all: !r.Exact, locks: map[lockKey]vfs.Spans{}}
		for _, l := range r.Locks {
			var ss vfs.Spans
			for _, x := range l.Ranges {
				ss = ss.With(vfs.Span{Start: x[0], End: x[1]})
			}
			o.locks[lockKey{fileKey{l.Volume, l.Ino}, l.Svid}] = ss
		}
		if o.all || len(o.locks) > 0 {
			owed[h.hostKey], volumes[h.hostKey] = o, r.Volumes
		}
		return true
	})
	if err == nil {
		err = bad
	}
	if err == nil && len(owed) > 0 {
		d.grace.begin(owed, volumes, d.o.Reserve)
	}
	return err
}

// advance gives the server's status monitor its next state, which is odd. Clients that know it
// by a lower one see that it was restarted. It is at least the time in seconds, so that it
// grows where records were lost, and where the machine had another monitor.
func (d *Door) advance() error {
	last := uint64(0)
	err := d.o.Records.Settings(d.ctx, stateRecord, func(_ string, value []byte) bool {
		last, _ = strconv.ParseUint(string(value), 10, 32) // without one, the time decides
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
