package local

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// clientRecordPrefix is the prefix of the settings that hold a clientRecord. VOLUME/CLIENT/HOST follows, in decimal.
const clientRecordPrefix = "nfs4/holder/"

// clientRecord is the durable proof that an NFSv4 client may hold locks in a volume. Only a client with a record may
// reclaim after a restart. It is stored as JSON.
type clientRecord struct {
	Client       fsapi.ClientID `json:"client,string"`
	Host         vfs.HostID     `json:"host"`
	BootVerifier uint64         `json:"boot,string"`
	Name         string         `json:"name"`
	Grace        time.Duration  `json:"grace_ns"`
	Phase        reclaimPhase   `json:"phase,omitempty"`
	// DisconnectedAt is when the client's door was lost, if the client has not finished reclaiming since. Others may
	// have changed its delegated files from then on.
	DisconnectedAt time.Time `json:"lost,omitzero"`
}

// reclaimPhase is a client's progress in reclaiming its state.
type reclaimPhase string

const (
	// phaseComplete: the client has nothing left to reclaim.
	phaseComplete reclaimPhase = ""
	// phaseReclaiming: it has enrolled in its grace period, which still lasts.
	phaseReclaiming reclaimPhase = "reclaiming"
	// phaseLate: it missed its grace period, so others may have taken its locks. It must not reclaim after a further
	// restart (RFC 8881, 8.4.3).
	phaseLate reclaimPhase = "late"
)

func (r *clientRecord) settingName(vol fsapi.VolumeID) string {
	return fmt.Sprintf("%s%d/%d/%d", clientRecordPrefix, vol, r.Client, r.Host)
}

// storeRecords writes put, unless it is nil, and removes deleted, atomically and durably. Callers cannot cancel it,
// because memory and store would diverge.
func (nc *NFSClients) storeRecords(put *clientRecord, deleted []*clientEntry) (err error) {
	fs := nc.fs
	if fs.closed.Load() {
		return fs.errClosed()
	}
	changes := map[string][]byte{}
	for _, en := range deleted {
		changes[en.settingName(fs.vol)] = nil
	}
	if put != nil {
		if changes[put.settingName(fs.vol)], err = json.Marshal(put); err != nil {
			return err
		}
	}
	if fs.o.ReadOnly || len(changes) == 0 { // the stored records belong to the writing machine
		return nil
	}
	return meta.IgnoreQueued(fs.o.Meta.ChangeSettings(fs.ctx, changes)) // else no client could open a file
}

// loadRecords starts a grace period for each stored record. One that cannot be read is deleted: its client reclaims nothing.
func (nc *NFSClients) loadRecords() error {
	fs := nc.fs
	var list []clientRecord
	unreadable := map[string][]byte{}
	err := fs.o.Meta.Settings(fs.ctx, fmt.Sprintf("%s%d/", clientRecordPrefix, fs.vol), func(name string, value []byte) bool {
		var r clientRecord
		if json.Unmarshal(value, &r) != nil || r.settingName(fs.vol) != name {
			unreadable[name] = nil
			return true
		}
		if r.Phase != phaseComplete && r.Phase != phaseReclaiming {
			r.Phase = phaseLate
		}
		list = append(list, r)
		return true
	})
	if err == nil && len(unreadable) > 0 {
		fs.o.Log.Warn("deleting unreadable records of NFSv4 clients: they cannot reclaim their locks", "volume", fs.vol, "records", len(unreadable))
		err = fs.o.Meta.ChangeSettings(fs.ctx, unreadable)
	}
	if err != nil {
		return err
	}
	nc.mu.Lock()
	defer nc.mu.Unlock()
	for _, r := range list {
		nc.beginGraceLocked(nc.addLocked(r))
		if r.Phase != phaseLate {
			fs.o.Log.Info("an NFSv4 client may reclaim locks: new ones wait until it is back, or until 'strake lock release'", "volume", fs.vol, "client", r.Name, "grace", r.Grace)
		}
	}
	return nil
}

// DeleteNFSClients deletes the records of NFSv4 clients in the volumes that gone selects. None of them may be open.
func DeleteNFSClients(ctx context.Context, m *meta.Store, gone func(fsapi.VolumeID) bool) error {
	changes := map[string][]byte{}
	err := m.Settings(ctx, clientRecordPrefix, func(name string, _ []byte) bool {
		number, _, _ := strings.Cut(strings.TrimPrefix(name, clientRecordPrefix), "/")
		if vol, err := strconv.ParseUint(number, 10, 32); err == nil && gone(fsapi.VolumeID(vol)) {
			changes[name] = nil
		}
		return true
	})
	if err != nil || len(changes) == 0 {
		return err
	}
	return m.ChangeSettings(ctx, changes)
}
